/** etcd's --log-format. With `json`, each log line is an object with etcd's `level`, `ts` and `msg`. */
import { format } from 'node:util';
import type { ServiceSettings } from './serving/workerd-process.ts';

type Level = 'info' | 'warn' | 'error';

/** A line that is already a JSON object, such as that of a slow request, keeps its fields. */
export function jsonLine(level: Level, text: string): string {
  const line = { level, ts: new Date().toISOString() };
  try {
    if (text.startsWith('{')) return JSON.stringify({ ...line, msg: '', ...JSON.parse(text) });
  } catch {
    // The line is not valid JSON.
  }
  return JSON.stringify({ ...line, msg: text });
}

/** Applies the format to this process's console, and returns the destination of workerd's output. */
export function useLogFormat(name = 'console'): ServiceSettings['log'] {
  if (name === 'console') return 'inherit';
  if (name !== 'json') throw new Error(`Invalid --log-format ${name}: expected json or console`);
  const { log, error } = console;
  console.log = (...parts) => log(jsonLine('info', format(...parts)));
  console.warn = (...parts) => error(jsonLine('warn', format(...parts)));
  console.error = (...parts) => error(jsonLine('error', format(...parts)));
  return (line, stream) => error(jsonLine(stream === 'stdout' ? 'info' : 'error', line));
}
