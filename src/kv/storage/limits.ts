/** Sizes of packed rows. No answer depends on them; simulations make them small. */
export interface PackedLimits {
  /** A longer page of keys is split. */
  readonly pageBytesMax: number;
  /** Longer values are only in the history. */
  readonly valueBytesMax: number;
  /** With more pages than this, all values are only in the history. */
  readonly pagesWithValues: number;
  /** A page knows so many older versions of a key. */
  readonly olderMax: number;
  /** A row of the history gets further versions until it is so long. */
  readonly historyRowBytesMax: number;
  /** A count at an old revision reads so much of the history after it, instead of all keys. */
  readonly countedBytesMax: number;
  /** So many versions are only in memory before the history gets them. */
  readonly unsavedMax: number;
  /** The same in bytes. In a full object, a cut of the log has to make room for them. */
  readonly unsavedBytesMax: number;
  /** A member at rest lists its backlog when so many versions are not in the list. */
  readonly unlistedMax: number;
  /** The pages get the versions that are in memory when these are so many, or have so many bytes. */
  readonly freshVersionsMax: number;
  readonly freshBytesMax: number;
}

export const defaultPackedLimits: PackedLimits = {
  pageBytesMax: 16_000,
  valueBytesMax: 512,
  pagesWithValues: 1_000,
  olderMax: 1_000,
  historyRowBytesMax: 8_000,
  countedBytesMax: 2 * 1_024 * 1_024,
  unsavedMax: 128,
  unsavedBytesMax: 1_024 * 1_024,
  unlistedMax: 64,
  freshVersionsMax: 8_192,
  freshBytesMax: 4 * 1_024 * 1_024,
};

/** How much a scan reads between two yields. */
export interface PageLimits {
  /** Keys or versions. */
  readonly rowsMax: number;
  /** Bytes of keys and values. One more record may be read. */
  readonly bytesMax: number;
}

export const defaultPageLimits: PageLimits = { rowsMax: 1000, bytesMax: 256 * 1024 };
