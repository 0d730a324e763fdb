/** A request for a lock or claim arrives long after its client has retried it and given the name up. */
import { QuorateError } from '../../../client/index.ts';
import { delayingFirstWrite, waysToLeave } from '../late-requests.ts';
import { during, groupOf, members } from './faults.ts';
import { leaderOf } from './members.ts';
import { exists } from './operations.ts';
import { type Run, Violation } from './run.ts';

export async function deliverLate(run: Run, name: string): Promise<void> {
  if (!exists(run, name)) return;
  const [title, leave] = run.random.pick(Object.entries(waysToLeave));
  const key = `locks/late${run.uniqueNumber()}`;
  /** The tenant that has confirmed the release. */
  let releasedAt: string | null | undefined;
  const serve = async (url: string, init: RequestInit) => {
    const { exchange, response, body } = await run.exchange(url, { ...init, signal: null });
    if (response === null) throw new Error('connection lost');
    const isRelease = init.method === 'DELETE' || String(init.body).includes('"delete"');
    if (isRelease && (response.ok || exchange.json.code === 'lease-not-found'))
      releasedAt = exchange.route.last;
    return new Response(body, response);
  };
  const { db, deliver } = delayingFirstWrite(serve, { tenant: name, token: 'secret' });
  await leave(db, key).catch((error) => error instanceof QuorateError || Promise.reject(error));
  await run.fleet.sleep(run.random.pick([20_000, 60_000]));
  if (!releasedAt || !exists(run, name)) return;
  const group = groupOf(run, name);
  const arrive = () => deliver().catch(() => {});
  await (run.chance(0.5)
    ? arrive()
    : during(run, members(run, group, [leaderOf(group) ?? 1], 'everyone'), arrive));
  await run.fleet.sleep(10_000);
  const left = await run.send('GET', `/t/${name}/v1/kv?prefix=${key}`);
  if (left.outcome !== 'ok' || left.route.last !== releasedAt) return;
  if (left.json.count > 0)
    throw new Violation(`a late request took its name (${title}): ${left.text}`);
  run.events.add('late request');
}
