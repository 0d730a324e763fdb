/** `quorate move-kv`: reads the old namespace through the deployment, and reports each step. */
import { jitteredBackoffMs, sleep } from '../../../api/clock.ts';
import { maxRequestBytes } from '../../../api/limits.ts';
import type { Admin } from '../../../api/responses/admin.ts';
import { Client, QuorateError } from '../../../client/index.ts';
import { queryOf } from '../../../client/query.ts';
import { Move, type OldKey, type Pass, type ReadOld } from '../../../transfer/move/copy.ts';
import type { Connection } from '../connection.ts';
import { warn } from '../flags.ts';
import { printLine } from '../output.ts';
import { adminEndpoint, adminTimeoutMs, type Endpoint } from '../requests.ts';
import { ProgressLine } from '../snapshots/progress.ts';

export interface MoveFlags {
  readonly dryRun?: true;
  readonly skipLarge?: true;
  readonly abandonSkipped?: true;
  readonly force?: boolean;
}

const verificationsMax = 3;
const readAttemptsMax = 5;

export async function moveKeys(
  connection: Connection,
  flags: MoveFlags,
  endpointAt = (tenant?: string) => adminEndpoint(connection, { tenant, breaker: false }),
): Promise<number> {
  const deployment = endpointAt();
  const { tenant, prefix } = await listPage(deployment, null);
  const to = `${tenant}/${prefix}`;
  const move = new Move(new Client(endpointAt(tenant).calls), prefix, readerAt(deployment, to));
  console.error(`moving to the tenant ${tenant}, with the prefix ${JSON.stringify(prefix)}`);
  const progress = new ProgressLine();
  let copied = 0;
  async function run(pass: Pass, step: string): Promise<void> {
    progress.announce('listing the old namespace');
    const keys = await listAll(deployment, to);
    // An ended move cannot be repeated with the right namespace.
    if (keys.length === 0 && pass !== 'verify' && !flags.force)
      throw new Error(
        'the old namespace is empty; check the id of the binding QUORATE_OLD_KV, or pass --force if it is correct',
      );
    await move.run(pass, keys, (done) => {
      progress.show(step, done, keys.length);
      const [name] = move.skipped;
      if (name !== undefined && !flags.dryRun && !flags.skipLarge && !flags.abandonSkipped)
        throw new Error(
          `${JSON.stringify(name)} is too large or has a NUL character; keep such values in R2, list them with --dry-run, and copy the rest with --skip-large`,
        );
    });
    copied += move.written;
  }

  // This is read first, because the markers are removed after the end.
  const mayRun = flags.dryRun || flags.force || (await move.hasBegun());
  const endedEarlier = await move.hasEnded();
  if (!mayRun && !endedEarlier)
    throw new Error(
      'no write has come through a binding with this tenant and prefix, and writes to the old namespace would be lost; switch the application first, or pass --force if you have and it only reads',
    );
  let ended = endedEarlier;
  try {
    if (!ended) {
      warn(
        'until the move ends, reads that fall back can be stale, and a deleted key can return unless the binding deleted it',
      );
      await (flags.dryRun ? run('plan', 'checking') : run('copy', 'copying'));
    }
    for (let count = 1; !ended && !flags.dryRun; count += 1) {
      await run('verify', 'verifying');
      if (move.written > 0 && count === verificationsMax)
        throw new Error('the old namespace keeps changing; switch all its writers to the binding');
      if (move.written > 0) continue;
      if (move.skipped.size > 0 && !flags.abandonSkipped) break;
      progress.announce('ending the fallback');
      await move.end();
      ended = true;
    }
    if (ended && !flags.dryRun) await move.removeMarkers();
  } catch (error) {
    progress.clear();
    if (!flags.dryRun) console.error('the move stopped; run the command again to continue');
    throw error;
  }
  progress.clear();

  const skipped = [...move.skipped].sort();
  if (connection.isJson) console.log(JSON.stringify({ tenant, prefix, copied, skipped, ended }));
  else if (!endedEarlier) {
    for (const name of skipped) printLine('skip', name);
    if (flags.dryRun) console.log(`dry run: ${copied} to copy, ${skipped.length} to skip`);
    else console.log(`${copied} copied, ${skipped.length} skipped`);
  }
  if (endedEarlier)
    warn(
      'a move to this destination ended earlier, so nothing was copied or compared; another move needs another prefix',
    );
  if (ended) console.error('the move has ended; remove QUORATE_OLD_KV and QUORATE_OLD_KV_TO');
  else if (skipped.length > 0)
    console.error(
      'the skipped keys are too large or have a NUL character, and keep the fallback on; store them in R2, then delete them through the binding, or end the move without them with --abandon-skipped',
    );
  return ended || flags.dryRun ? 0 : 1;
}

function listPage({ calls }: Endpoint, cursor: string | null): Promise<Admin['oldKeys']> {
  const path = `/admin/old-kv?${queryOf({ cursor: cursor ?? undefined })}`;
  return calls.read(path, { tenant: 'string', next_cursor: 'string null' });
}

/** With another destination, the deployment may be serving another tenant's namespace. */
function checkDestination(expected: string, actual: string): void {
  if (actual !== expected) throw new Error(`QUORATE_OLD_KV_TO has changed to ${actual}`);
}

async function listAll(deployment: Endpoint, to: string): Promise<OldKey[]> {
  const keys: OldKey[] = [];
  let cursor: string | null = null;
  do {
    const page = await listPage(deployment, cursor);
    checkDestination(to, `${page.tenant}/${page.prefix}`);
    keys.push(...page.keys);
    cursor = page.next_cursor;
  } while (cursor !== null);
  return keys;
}

function readerAt({ calls, timeoutMs = adminTimeoutMs }: Endpoint, to: string): ReadOld {
  async function read(name: string) {
    const path = `/admin/old-kv/value?name=${encodeURIComponent(name)}`;
    const signal = AbortSignal.timeout(timeoutMs);
    const { status, headers, body } = await calls.open(
      { method: 'GET', path, kind: 'read' },
      signal,
    );
    checkDestination(to, decodeURIComponent(headers.get('kv-destination') ?? ''));
    if (status === 204) return null;
    const chunks: Uint8Array[] = [];
    let size = 0;
    for await (const chunk of body ?? []) {
      chunks.push(chunk);
      size += chunk.length;
      if (size > maxRequestBytes) break;
    }
    const metadata = JSON.parse(decodeURIComponent(headers.get('kv-metadata') ?? '')) ?? undefined;
    return { value: Buffer.concat(chunks), metadata };
  }
  return async (name) => {
    for (let attempt = 1; ; attempt += 1) {
      try {
        return await read(name);
      } catch (error) {
        if (attempt === readAttemptsMax || (error instanceof QuorateError && !error.retryable))
          throw error;
        await sleep(jitteredBackoffMs(attempt, 200));
      }
    }
  };
}
