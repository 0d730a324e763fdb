/**
 * Checks the ledger of a run. A name's history is linearizable if the name is a linearizable register of tenant IDs,
 * which operators write and every request reads, and if each tenant's keys are linearizable too.
 */

import { checkLinearizability } from '../../../cli/linearizability/check.ts';
import {
  type Call,
  get,
  type Operation,
  type Outcome,
  put,
  type Version,
} from '../../../cli/linearizability/history.ts';
import { ownerOf } from '../../../src/backup/saved.ts';
import {
  type Access,
  type Action,
  type Exchange,
  isLinearizable,
  type Ledger,
  type Moment,
  type NameState,
  versionOf,
} from './ledger.ts';
import { Violation } from './run.ts';

/** How long a router remembers that a name is free, plus the longest time that the lookup can take. */
const missCachedMs = 2_000 + 5_000;
const beginning = { order: -1, ms: 0 };

export function checkSafety(ledger: Ledger): void {
  for (const name of ledger.names.keys()) {
    checkName(ledger, name);
    for (const id of ledger.idsOf(name)) checkKeys(ledger, id);
  }
  for (const action of ledger.actions) if (action.empties) checkFloor(ledger, action);
  for (const access of [...ledger.accesses, ...ledger.admissions]) {
    if (access.outcome === 'ok') checkAdmission(ledger, access);
    else checkRefusal(ledger, access);
  }
  for (const [session, accesses] of Map.groupBy(ledger.accesses, (access) => access.session))
    if (session !== undefined) checkSession(ledger, accesses);
}

type Interval = Pick<Exchange, 'text' | 'invoked' | 'completed'>;

/** A history for the linearizability checker, built after the run. */
class Recording {
  readonly operations: Operation[] = [];

  write(interval: Interval, { key, value, modRevision: revision }: Version, isKnown = true): void {
    const ok = { type: 'ok', revision, succeeded: true, answers: [{ kind: 'put' }] } as const;
    this.add(interval, put(key, value), isKnown ? ok : { type: 'unknown' });
  }

  read(interval: Interval, key: string, version: Version | null): void {
    const answers = [{ kind: 'get', found: version ? [version] : [] }] as const;
    this.add(interval, get(key), {
      type: 'ok',
      revision: version?.modRevision ?? 0,
      succeeded: true,
      answers,
    });
  }

  check(subject: string): void {
    const result = checkLinearizability(this);
    if (result.verdict !== 'linearizable')
      throw new Violation(
        `the history of ${subject} is ${result.verdict}: ${result.blocked.client} does not fit after\n${result.placed
          .slice(-3)
          .map(({ client }) => client)
          .join('\n')}`,
      );
  }

  private add({ text, invoked, completed }: Interval, call: Call, outcome: Outcome): void {
    const end = outcome.type === 'ok' ? completed : { order: Infinity, ms: Infinity };
    this.operations.push({
      id: this.operations.length,
      client: text,
      call,
      outcome,
      invoked: invoked.order,
      invokedMs: invoked.ms,
      completed: end.order,
      completedMs: end.ms,
    });
  }
}

const isBefore = (a: Moment, b: Moment) => a.order < b.order;

/** The states in which the name changed hands. */
function tenuresOf(ledger: Ledger, name: string): NameState[] {
  return ledger.statesOf(name).filter(({ holder }, at, all) => holder !== all[at - 1]?.holder);
}

function statesBetween(ledger: Ledger, name: string, fromMs: number, to: Moment): NameState[] {
  return ledger
    .statesOf(name)
    .filter(
      ({ since }, at, all) => isBefore(since, to) && (all[at + 1]?.since.ms ?? Infinity) >= fromMs,
    );
}

/**
 * The registry supplies the order of the operators' writes. A new holder takes effect by the time that the registry
 * has it. A deletion may take effect later, unless its response says that it is finished.
 */
function checkName(ledger: Ledger, name: string): void {
  const history = new Recording();
  const tenures = tenuresOf(ledger, name);
  const actions = ledger.actions.filter(
    (action) => action.name === name && action.outcome !== 'failed',
  );
  for (const [at, { since, holder }] of tenures.entries()) {
    const version = { key: name, value: holder ?? 'nobody', modRevision: at + 1 };
    if (at === 0) {
      history.write({ text: 'the start', invoked: beginning, completed: since }, version);
      continue;
    }
    // A creation or restore may retire an unused implicit tenant, and then fail.
    if (
      holder === null &&
      ledger.statesOf(name).findLast((state) => isBefore(state.since, since))?.record === null
    )
      continue;
    const causes = actions.filter(
      (action) =>
        action.effect === (holder ? 'take' : 'free') &&
        isBefore(action.invoked, since) &&
        (!isFinished(action) || isBefore(since, action.completed)),
    );
    const cause = causes.findLast(isFinished) ?? causes.at(-1);
    if (!cause)
      throw new Violation(
        `a name changed hands, but every request was refused: ${name} went to ${version.value}`,
      );
    if (holder) history.write({ ...cause, completed: since }, version);
    else history.write(cause, version, isFinished(cause));
  }
  const readHolder = (exchange: Exchange, id: string) => {
    const at = tenures.findLastIndex(
      ({ holder, since }) => holder === id && isBefore(since, exchange.completed),
    );
    history.read(exchange, name, { key: name, value: id, modRevision: at + 1 });
  };
  for (const action of actions) {
    const id = action.json.replaced_by ?? action.json.id ?? action.route.restored;
    if (action.effect === 'take' && isFinished(action) && id) readHolder(action, id);
  }
  for (const token of ledger.tokens)
    if (token.name === name) readHolder(token.issue, token.issue.route.last);
  for (const access of ledger.accesses)
    if (access.name === name && access.outcome === 'ok' && isLinearizable(access))
      readHolder(access, access.route.last);
  history.check(`the name ${name}`);
}

const isFinished = ({ outcome, status }: Exchange) => outcome === 'ok' && status !== 202;

/** An emptied tenant uses no revision of its predecessor again, or an old fence would work. */
function checkFloor(ledger: Ledger, { outcome, json }: Action): void {
  if (outcome !== 'ok' || !json.replaced) return;
  const repeated = ledger
    .servedBy(json.id)
    .find(({ written, revision }) => written !== undefined && revision <= json.replaced.revision);
  if (repeated) throw new Violation(`an emptied tenant has repeated a revision: ${repeated.text}`);
}

/** A copy has its source's keys at some revision within the bounds. */
interface Source {
  readonly id: string;
  readonly revisionMin: number;
  readonly revisionMax: number;
}

function backupOf(ledger: Ledger, id: string): Source | undefined {
  // A group that has served refuses a snapshot, even if the router crashes before it can report that.
  const mayHaveLoaded = ({ outcome, invoked }: Exchange) =>
    outcome === 'ok' ||
    (outcome === 'unknown' &&
      !ledger.servedBy(id).some(({ completed }) => isBefore(completed, invoked)));
  const backup = ledger.actions.findLast(
    (action) => action.route.restored === id && mayHaveLoaded(action),
  )?.backup;
  if (backup === undefined) return undefined;
  const revision = Number(/\.r(\d+)\./.exec(backup)?.[1]);
  return { id: ownerOf(backup)?.id ?? '', revisionMin: revision, revisionMax: revision };
}

/** A clone has everything that its source had acknowledged when the clone's record was written. */
export function sourceOf(ledger: Ledger, id: string): Source | undefined {
  const states = [...ledger.names.values()].flat();
  // A clone that fails loses its record, and the first tenant of the name may then get the same ID.
  const cloned = states.find(
    ({ record }, at) =>
      record?.tenant.id === id &&
      record.copy &&
      states.slice(at).find((later) => !later.record?.copy)?.record?.tenant.id === id,
  );
  if (!cloned?.record?.copy) return backupOf(ledger, id);
  const { from } = cloned.record.copy;
  const earlier = ledger
    .servedBy(from)
    .filter(({ completed }) => isBefore(completed, cloned.since));
  return {
    id: from,
    revisionMin: Math.max(0, ...earlier.map(({ revision }) => revision)),
    revisionMax: Infinity,
  };
}

/** The writes that this group has applied, or may have. */
function writesTo(ledger: Ledger, id: string): Access[] {
  return ledger.accesses.filter(
    ({ written, outcome, route }) =>
      written !== undefined &&
      (outcome === 'ok' ? route.last === id : outcome === 'unknown' && route.called.has(id)),
  );
}

/** Whether the key can have had this version, or none, at a revision within the source's bounds. */
function canHaveHad(ledger: Ledger, source: Source, key: string, version: Version | null): boolean {
  const revision = version?.modRevision ?? 0;
  const isOverwritten = ledger
    .servedBy(source.id)
    .map(versionOf)
    .some(
      (other) =>
        other?.key === key &&
        other.modRevision > revision &&
        other.modRevision <= source.revisionMin,
    );
  if (isOverwritten || revision > source.revisionMax) return false;
  if (
    writesTo(ledger, source.id).some(
      (write) => write.key === key && write.written === version?.value,
    )
  )
    return true;
  const earlier = sourceOf(ledger, source.id);
  return earlier ? canHaveHad(ledger, earlier, key, version) : version === null;
}

function checkKeys(ledger: Ledger, id: string): void {
  const history = new Recording();
  const writes = writesTo(ledger, id);
  for (const write of writes)
    history.write(write, versionOf(write) as Version, write.outcome === 'ok');
  const inherited = new Map<string, Version>();
  for (const read of ledger.servedBy(id).filter(({ written }) => written === undefined)) {
    const { key, revision } = read;
    const version = versionOf(read);
    if (!canHaveHad(ledger, { id, revisionMin: revision, revisionMax: revision }, key, version))
      throw new Violation(
        `a read returned what its tenant did not have at that revision: ${read.text}`,
      );
    if (version && !writes.some(({ written }) => written === version.value))
      inherited.set(key, version);
    if (isLinearizable(read)) history.read(read, key, version);
  }
  for (const version of inherited.values())
    history.write({ text: 'the copy', invoked: beginning, completed: beginning }, version);
  history.check(`the tenant ${id}`);
}

/** A token opens the tenant that issued it, and those that were restored from that tenant under the same name. */
function checkAdmission(ledger: Ledger, access: Access): void {
  const { name, token, route, text, invoked, completed } = access;
  if (!ledger.idsOf(name).includes(route.last))
    throw new Violation(`a request reached a tenant with another name: ${text}`);
  if (access.storeId && ledger.originOf(name, route.last) !== access.storeId)
    throw new Violation(`an ID opened another customer's store: ${text}`);
  let id: string | undefined = route.last;
  while (id !== undefined && id !== token?.issue.route.last) id = backupOf(ledger, id)?.id;
  if (token && (id === undefined || token.name !== name))
    throw new Violation(`a token opened another tenant: ${text}`);
  const isSuspended = ledger.actions.some(
    (action) =>
      action.effect === 'suspend' &&
      action.json.id === route.last &&
      isFinished(action) &&
      isBefore(action.completed, invoked) &&
      statesBetween(ledger, name, action.completed.ms, completed).every(
        ({ record }) => record?.tenant.revision === action.json.revision,
      ),
  );
  // A login only returns the token that it was given, so a suspension does not refuse it.
  if (isSuspended && isLinearizable(access) && !access.isLogin)
    throw new Violation(`a suspended tenant served a request: ${text}`);
}

/** Clients do not retry after these errors, so they must be true. */
function checkRefusal(
  ledger: Ledger,
  { name, token, storeId, json, text, invoked, completed }: Access,
): void {
  if (json.code !== 'tenant-not-found' && json.code !== 'unauthenticated') return;
  const states = statesBetween(ledger, name, invoked.ms - missCachedMs, completed);
  const isTrueIn = (state: NameState) =>
    state.holder === null ||
    (storeId && ledger.originOf(name, state.holder) !== storeId) ||
    (token && (state.holder !== token.issue.route.last || isReopening(ledger, name, state)));
  if (!states.some(isTrueIn))
    throw new Violation(`a client of an existing tenant got ${json.code}: ${text}`);
}

/** Until an undeletion is finished, the group that a token selects may still be deleted. */
function isReopening(ledger: Ledger, name: string, state: NameState): boolean {
  const states = ledger.statesOf(name).filter(({ since }) => !isBefore(state.since, since));
  const gap = states.findLastIndex(({ holder }) => holder !== state.holder);
  const wasHolder = states.slice(0, gap + 1).some(({ holder }) => holder === state.holder);
  return wasHolder && states.slice(gap + 1).every(({ record }) => record?.due);
}

/** A session never returns to an earlier revision of a tenant, or to an earlier holder of the name. */
function checkSession(ledger: Ledger, accesses: readonly Access[]): void {
  let tenure = 0;
  let previous: Access | undefined;
  for (const access of accesses.filter(({ outcome }) => outcome === 'ok')) {
    const id = access.route.last;
    tenure = tenuresOf(ledger, access.name).findIndex(
      ({ holder, since }, at) => at >= tenure && holder === id && isBefore(since, access.completed),
    );
    if (tenure < 0 || (previous?.route.last === id && access.revision < previous.revision))
      throw new Violation(`a session went back in time:\n${previous?.text}\n${access.text}`);
    previous = access;
  }
}
