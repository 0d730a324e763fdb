/** How long a test waits for a condition, in milliseconds. Take the shortest that applies, so that a slow recovery fails. */
export const waits = {
  /** For what a healthy system does at once, on a machine that may stall. The default of `expect.poll`. */
  prompt: 30_000,
  /** For a process to start, or for a group or a client to recover from a fault. */
  recovery: 60_000,
  /** Only for a job of the registry, such as a backup or a move. A step that times out is retried a minute later. */
  job: 180_000,
} as const;
