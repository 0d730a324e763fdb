/** Size limits of packed rows. No result depends on them, and simulations use small values. */
export interface PackedLimits {
  /** A longer page of keys is split. */
  readonly pageBytesMax: number;
  /** Longer values are only in the history. */
  readonly valueBytesMax: number;
  /** With more pages than this, all values are only in the history. */
  readonly pagesWithValues: number;
  /** A page lists at most this many older versions of a key. */
  readonly olderMax: number;
  /** Versions, or stored responses, are appended to a row until it reaches this size. */
  readonly historyRowBytesMax: number;
  /**
   * A count at an old revision reads up to this much of the later history, instead of reading all
   * keys.
   */
  readonly countedBytesMax: number;
  /** At most this many versions stay in memory before they are saved to the history. */
  readonly unsavedMax: number;
  /**
   * The same limit in bytes. In a full object, truncating the log has to make room for these
   * versions.
   */
  readonly unsavedBytesMax: number;
  /** An idle member lists its backlog when this many versions are missing from the list. */
  readonly unlistedMax: number;
  /** The versions in memory are written to the pages when they reach this count or this size. */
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
  /** The most keys or versions. */
  readonly rowsMax: number;
  /** The total size of keys and values. One more record may be read. */
  readonly bytesMax: number;
}

export const defaultPageLimits: PageLimits = { rowsMax: 1000, bytesMax: 256 * 1024 };
