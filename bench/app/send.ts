import type { Isolate } from './cloud.ts';

/** Sends the operator's request, and throws unless it succeeds. */
export async function send<Result>(isolate: Isolate, method: string, path: string, body: unknown) {
  const headers = { authorization: 'Bearer secret' };
  const response = await isolate(path, { method, headers, body: JSON.stringify(body) ?? null });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${path} returned ${response.status}: ${text}`);
  return JSON.parse(text || 'null') as Result;
}
