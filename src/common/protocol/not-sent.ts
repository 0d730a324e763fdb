/** The errors which prove that a call was not delivered, so that even a write may be sent again (consensus rule 1). */

/** The request has certainly not reached the member, which may be gone. */
export class NotSent extends Error {
  override readonly name = 'NotSent';
}

/** Nothing was sent, because a connection or a database would have used up a node's open files. */
export class NoFiles extends Error {
  constructor() {
    super('a node is near its limit on open files; retry later, or raise that limit');
  }
}
