/** Declares the one function that Quorate uses, because the package has no types. */
declare module 'fs-native-extensions' {
  /**
   * Returns false if another process holds the lock. The kernel releases the lock when the file is
   * closed.
   */
  export function tryLock(file: number, offset: number, length: number): boolean;
}
