/**
 * Keeps a server running if its log cannot be written, because the log's disk is full or its reader has exited.
 * Those lines are dropped, and later ones are tried again.
 */
export function surviveLostLog(): void {
  // The `quorate` command has a listener that exits, which is right only for client commands.
  for (const stream of [process.stdout, process.stderr])
    stream.removeAllListeners('error').on('error', () => {});
}
