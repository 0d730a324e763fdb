/** `quorate apply`: makes the deployment's tenants match a file. */
import { readFile } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { QuorateError } from '../../../client/index.ts';
import { ask, type Endpoint, ofOperator, tenantPath, tenantsOf } from '../ask.ts';
import type { Connection } from '../connection.ts';
import { exitCodeOf, explained } from '../run.ts';
import { listOfMistakes, readTenantFile, type TenantFile } from './file.ts';
import {
  type Current,
  type Difference,
  differences,
  type Plan,
  patchOf,
  planOf,
  type Step,
} from './plan.ts';

export interface ApplyFlags {
  readonly dryRun?: true;
  readonly check?: true;
  readonly prune?: true;
  readonly maxDeletes: number;
}

interface Result {
  readonly status: 'planned' | 'done' | 'failed' | 'unknown' | 'skipped';
  readonly error?: string;
  readonly exitCode?: number;
}

const concurrency = 8;
const unlistedShown = 10;

/** Returns the exit code. */
export async function apply(
  connection: Connection,
  path: string,
  flags: ApplyFlags,
): Promise<number> {
  const file = await load(path);
  const records = await tenantsOf<Current>(connection);
  const plan = planOf(file, records, flags.prune === true);
  const refusal = refusalOf(file, plan, flags);
  const isPreview = flags.dryRun || flags.check;
  if (refusal !== null && !isPreview) throw new Error(`${refusal}\nNothing was changed.`);

  const results = new Map<Step, Result>();
  const note = (step: Step, result: Result) => {
    results.set(step, result);
    if (result.error !== undefined) console.error(result.error);
    else if (!connection.isJson && result.status !== 'skipped') console.log(lineOf(step));
  };
  if (isPreview) for (const step of plan.steps) note(step, { status: 'planned' });
  else await carryOut(ofOperator(connection), file, plan, note);
  console.log(connection.isJson ? jsonOf(plan, results) : summaryOf(plan, results));

  if (refusal !== null) console.error(refusal);
  if (flags.check && plan.steps.length > 0) return 1;
  if (refusal !== null) return 2;
  return [...results.values()].reduce((worst, { exitCode = 0 }) => Math.max(worst, exitCode), 0);
}

async function load(path: string): Promise<TenantFile> {
  if (path === '-') return readTenantFile(await buffer(process.stdin), 'stdin');
  const bytes = await readFile(path).catch((error: Error) => {
    throw new Error(`cannot read ${path}: ${error.message}`);
  });
  return readTenantFile(bytes, path);
}

function refusalOf(file: TenantFile, plan: Plan, { maxDeletes }: ApplyFlags): string | null {
  if (plan.mistakes.length > 0) return listOfMistakes(plan.mistakes, (one) => file.about(...one));
  const deletes = plan.steps.filter(({ action }) => action === 'delete').length;
  if (deletes <= maxDeletes) return null;
  return `--prune would delete ${count(deletes)}, but --max-deletes is ${maxDeletes}. Review the plan with --dry-run, and pass --max-deletes ${deletes} if it is right.`;
}

/** A failure that concerns one tenant does not stop the others, but it does stop all deletions. */
async function carryOut(
  endpoint: Endpoint,
  file: TenantFile,
  { steps }: Plan,
  note: (step: Step, result: Result) => void,
): Promise<void> {
  let [hasFailed, isStopped] = [false, false];
  const attempt = async (step: Step): Promise<Result> => {
    try {
      await take(endpoint, step);
      return { status: 'done' };
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      hasFailed = true;
      // All other steps would fail in the same way.
      if ([0, 401, 403].includes(error.status)) isStopped = true;
      return failureOf(file, step, error);
    }
  };
  const run = async (part: readonly Step[], isSkipped: boolean) => {
    const queue = part.values();
    const work = async () => {
      for (const step of queue)
        note(step, isSkipped || isStopped ? { status: 'skipped' } : await attempt(step));
    };
    await Promise.all(Array.from({ length: concurrency }, work));
  };
  await run(
    steps.filter(({ action }) => action !== 'delete'),
    false,
  );
  await run(
    steps.filter(({ action }) => action === 'delete'),
    hasFailed,
  );
}

async function take(endpoint: Endpoint, step: Step): Promise<void> {
  const path = tenantPath(step.name);
  const unchanged = ({ revision }: Current) => ({ 'if-match': `"${revision}"` });
  if (step.action === 'delete') {
    await ask(endpoint, 'DELETE', path, undefined, unchanged(step.current));
    return;
  }
  const current = await created(endpoint, step);
  const changes = differences(step.desired, current);
  if (changes.length > 0) await ask(endpoint, 'PATCH', path, patchOf(changes), unchanged(current));
}

/** Creates the tenant, or finishes a creation that was interrupted. Returns the record to update. */
async function created(
  endpoint: Endpoint,
  step: Step & { action: 'create' | 'update' },
): Promise<Current> {
  const put = (body: object) => ask<Current>(endpoint, 'PUT', tenantPath(step.name), body);
  // The service refuses either request if somebody has created the tenant with other settings.
  if (step.action === 'create') {
    const { state: _state, jurisdiction, ...settings } = step.desired;
    return put({ ...settings, ...(jurisdiction && { jurisdiction }) });
  }
  if (step.current.state !== 'creating') return step.current;
  const { labels, quota_bytes, requests_per_second, size } = step.current;
  return put({ labels, quota_bytes, requests_per_second, size });
}

function failureOf(file: TenantFile, step: Step, error: QuorateError): Result {
  const { name, action } = step;
  const isUnknown = error.outcome === 'unknown';
  const exists = error.code === 'tenant-exists';
  // The problem includes the record that is in the way. An implicit tenant has none.
  const isImplicit = exists && error.details.tenant === undefined;
  const isRace =
    error.status === 412 ||
    (error.code === 'tenant-not-found' && action !== 'create') ||
    (exists && !isImplicit);
  let reason = explained(error);
  if (isRace)
    reason = 'somebody else changed the tenant meanwhile; review the new plan with --dry-run';
  if (isImplicit)
    reason = `${name} already has data; to keep it, run \`quorate tenants create ${name} --adopt\``;
  const message = `${action} ${isUnknown ? 'may or may not have succeeded' : 'failed'}: ${reason}`;
  return {
    status: isUnknown ? 'unknown' : 'failed',
    error: action === 'delete' ? `${name}: ${message}` : file.about(name, null, message),
    exitCode: isRace ? 1 : exitCodeOf(error),
  };
}

function changesOf(step: Step): Difference[] {
  if (step.action === 'delete') return [];
  return differences(step.desired, step.action === 'update' ? step.current : undefined);
}

function lineOf(step: Step): string {
  const show = (value: unknown) => (value === null ? 'none' : JSON.stringify(value));
  const changes = changesOf(step).map(({ field, from, to }) =>
    step.action === 'create' ? `${field} ${show(to)}` : `${field} ${show(from)} -> ${show(to)}`,
  );
  if (step.action === 'update' && step.current.state === 'creating')
    changes.unshift('finish its creation');
  return `${step.action} ${step.name}${changes.length > 0 ? `: ${changes.join(', ')}` : ''}`;
}

const count = (tenants: number) => `${tenants} ${tenants === 1 ? 'tenant' : 'tenants'}`;

function summaryOf({ unchanged, unlisted }: Plan, results: ReadonlyMap<Step, Result>): string {
  const totals = new Map<string, number>();
  for (const [{ action }, { status }] of results) {
    const words: Partial<Record<Result['status'], string>> = {
      planned: `to ${action}`,
      done: `${action}d`,
      unknown: 'with an unknown outcome',
    };
    const word = words[status] ?? status;
    totals.set(word, (totals.get(word) ?? 0) + 1);
  }
  const parts = [...totals, ['unchanged', unchanged]].map(([word, total]) => `${total} ${word}`);
  const summary = `${results.size === 0 ? 'No changes: ' : ''}${parts.join(', ')}.`;
  if (unlisted.length === 0) return summary;
  const names = [
    ...unlisted.slice(0, unlistedShown),
    ...(unlisted.length > unlistedShown ? ['…'] : []),
  ];
  return `${summary}\n${count(unlisted.length)} not in the file, kept without --prune: ${names.join(', ')}`;
}

function jsonOf({ steps, unchanged, unlisted }: Plan, results: ReadonlyMap<Step, Result>): string {
  const items = steps.map((step) => {
    const { status, error } = results.get(step) ?? {};
    return { name: step.name, action: step.action, changes: changesOf(step), status, error };
  });
  return JSON.stringify({ items, unchanged, unlisted });
}
