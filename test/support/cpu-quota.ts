/** Emulates a container's CPU quota on Linux, without the privileges that a cgroup needs. */
import { readFileSync } from 'node:fs';

const burstMs = 40;

/** Pauses the process whenever its main thread has used more than `share` of a core. Returns a function that lifts the quota. */
export function limitCpu(pid: number, share: number): () => void {
  const usedMs = () => Number.parseInt(readFileSync(`/proc/${pid}/schedstat`, 'utf8'), 10) / 1e6;
  const balanceMs = () => share * performance.now() - usedMs();
  let [lastMs, creditMs] = [balanceMs(), 0];
  const timer = setInterval(() => {
    const currentMs = balanceMs();
    creditMs = Math.min(burstMs, creditMs + currentMs - lastMs);
    lastMs = currentMs;
    process.kill(pid, creditMs < 0 ? 'SIGSTOP' : 'SIGCONT');
  }, 5);
  return () => {
    clearInterval(timer);
    process.kill(pid, 'SIGCONT');
  };
}
