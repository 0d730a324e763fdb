/** workerd logs this when it may have stopped an object's timers (test/e2e/stopped-timers). */
export const stoppedTimersIn = (log: string) => log.match(/onEmpty\(\).*/g) ?? [];

/**
 * Checks a captured log. The reporter checks all other output.
 *
 * Pass only what workerd logged while it was serving. When it exits after SIGTERM, it cancels the calls between its
 * objects, and can log the same error although no timer is needed any more.
 */
export function checkTimers(log: string): void {
  const [line] = stoppedTimersIn(log);
  if (line) throw new Error(`workerd may have stopped an object's timers: ${line}`);
}
