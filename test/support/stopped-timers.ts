/** workerd logs this when it may have stopped an object's timers (test/e2e/stopped-timers). */
export const stoppedTimersIn = (log: string) => log.match(/onEmpty\(\).*/g) ?? [];

/** Call this with a captured log after workerd has stopped. The reporter checks all other output. */
export function checkTimers(log: string): void {
  const [line] = stoppedTimersIn(log);
  if (line) throw new Error(`workerd may have stopped an object's timers: ${line}`);
}
