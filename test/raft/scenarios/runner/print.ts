/**
 * Formats messages, entries, turns and members, one line each. Unset fields are omitted, so a new
 * field changes only the output in which it has a value.
 */
import type { Progress } from '../../../../src/raft/progress.ts';
import type {
  Configuration,
  Effects,
  Entry,
  MemberId,
  Message,
  SnapshotMeta,
} from '../../../../src/raft/types.ts';
import { stateOf } from '../../support/checks.ts';
import type { Instance } from '../../support/group.ts';
import type { Storage } from '../../support/storage.ts';

/** A member's state as it was last printed. */
export interface View {
  readonly role: string;
  readonly leader: MemberId | null;
  readonly commit: number;
  readonly isSuspecting: boolean;
  readonly deadline: number | null;
}

export function viewOf({ core, ended }: Instance): View {
  return {
    role: core.role,
    leader: core.leader,
    commit: core.commitIndex,
    isSuspecting: core.isSuspecting,
    deadline: ended ? null : core.nextDeadline(),
  };
}

// Messages.

type Fields = Readonly<Record<string, unknown>>;

/** Custom formats by message type. Each returns its string and the fields that it covers. */
const shapes: Readonly<Record<string, (fields: Fields) => readonly [string, readonly string[]]>> = {
  preVote: ({ lastIndex, lastTerm }) => [`last ${lastIndex}/${lastTerm}`, lastFields],
  vote: ({ lastIndex, lastTerm }) => [`last ${lastIndex}/${lastTerm}`, lastFields],
  preVoteReply: voteReply,
  voteReply,
  append: ({ prevIndex, prevTerm, entries }) => {
    const covered = formatEntries(entries as readonly Entry[]);
    return [`prev ${prevIndex}/${prevTerm} [${covered}]`, ['prevIndex', 'prevTerm', 'entries']];
  },
  appendReply: ({ ok, index, hintIndex, hintTerm, lastIndex, lastTerm }) => [
    ok
      ? `ok ${index}, last ${lastIndex}/${lastTerm}`
      : [
          `refused ${index}`,
          ...(hintIndex === 0 && hintTerm === 0 ? [] : [`hint ${hintIndex}/${hintTerm}`]),
          `last ${lastIndex}/${lastTerm}`,
        ].join(', '),
    ['ok', 'index', 'hintIndex', 'hintTerm', ...lastFields],
  ],
  snapshot: ({ snapshot, cursor }) => [
    `${formatSnapshot(snapshot as SnapshotMeta)} chunk '${cursor}'`,
    ['snapshot', 'cursor', 'chunk'],
  ],
  snapshotReply: ({ id, cursor, isLate }) => [
    `${id} wants chunk '${cursor}'${isLate ? ', late' : ''}`,
    ['id', 'cursor', 'isLate'],
  ],
  readRequest: ({ id, lastIndex, lastTerm }) => [
    `${id}, last ${lastIndex}/${lastTerm}`,
    ['id', ...lastFields],
  ],
  readReply: ({ id, refused, index, indexTerm }) => [
    refused ? `${id} refused` : `${id} at ${index}/${indexTerm}`,
    ['id', 'refused', 'index', 'indexTerm'],
  ],
};
const lastFields = ['lastIndex', 'lastTerm'];

function voteReply({ granted, requestTerm }: Fields): readonly [string, readonly string[]] {
  return [`${granted ? 'granted' : 'refused'} for t${requestTerm}`, ['granted', 'requestTerm']];
}

/**
 * Whether the scenario began with this instance of the member. Only later boot numbers are printed.
 */
export type IsFirstInstance = (id: MemberId, boot: number) => boolean;

/** Formats a message without its route: 'append t1, prev 1/1 [2/1 x], commit 1'. */
function formatBody(message: Message, isFirstInstance: IsFirstInstance): string {
  const { from, to, type, term, ...rest } = message;
  const bootOwners: Readonly<Record<string, MemberId>> = { boot: from, toBoot: to, knownBoot: to };
  const fields: Fields = rest;
  const [own, covered] = shapes[type]?.(fields) ?? ['', []];
  const others = Object.entries(fields)
    .filter(([name, value]) => {
      const id = bootOwners[name];
      const isRelevant = id === undefined || !isFirstInstance(id, Number(value));
      return isRelevant && isSet(name, value) && !covered.includes(name);
    })
    .map(([name, value]) => (value === true ? name : `${name} ${formatValue(value)}`));
  return [`${type} t${term}`, own, ...others].filter((part) => part !== '').join(', ');
}

function isSet(name: string, value: unknown): boolean {
  // Most members can apply, so only `false` is printed.
  if (name === 'canApply') return value === false;
  return value !== 0 && value !== false && value !== null && value !== undefined;
}

/** 's1 at 5/1 (voters ABC)'. */
function formatSnapshot({ id, index, term, configuration }: SnapshotMeta): string {
  return `${id} at ${index}/${term} (${formatConfiguration(configuration)})`;
}

function formatValue(value: unknown): string {
  if (typeof value !== 'object' || value === null) return `${value}`;
  return 'voters' in value ? formatConfiguration(value as Configuration) : JSON.stringify(value);
}

/** A short form that identifies a message in flight: 'A>B append 1/1+2'. */
export function formatHead(message: Message): string {
  const route = `${message.from}>${message.to} ${message.type}`;
  switch (message.type) {
    case 'append':
      return `${route} ${message.prevIndex}/${message.prevTerm}+${message.entries.length}`;
    case 'appendReply':
      return `${route} ${message.ok ? 'ok' : 'refused'} ${message.index}`;
    case 'snapshot':
      return `${route} ${message.snapshot.id} '${message.cursor}'`;
    case 'snapshotReply':
      return `${route} ${message.id} '${message.cursor}'`;
    case 'readRequest':
    case 'readReply':
      return `${route} ${message.id}`;
    case 'preVoteReply':
    case 'voteReply':
      return `${route} ${message.granted ? 'granted' : 'refused'}`;
    default:
      return `${route} t${message.term}`;
  }
}

/** Equal messages to several members are one line: 'A>BC append ...'. */
function formatMessages(
  messages: readonly Message[],
  { deliverySuffix, isFirstInstance }: TurnContext,
): string[] {
  const receivers = new Map<string, string>();
  for (const message of messages) {
    const text = `${formatBody(message, isFirstInstance)}${deliverySuffix(message)}`;
    receivers.set(text, `${receivers.get(text) ?? ''}${message.to}`);
  }
  return [...receivers].map(([text, to]) => `  ${messages[0]?.from}>${to} ${text}`);
}

// Entries.

/** An entry whose text is its index was there from the start: '3/2'. Runs of them: '3/2..9/2'. */
export function formatEntries(entries: readonly Entry[]): string {
  const parts: string[] = [];
  for (let at = 0; at < entries.length;) {
    let end = at;
    while (isPlain(entries[at]) && isPlain(entries[end + 1]) && isSameTerm(entries, at, end + 1))
      end += 1;
    const [first, last] = [entries[at], entries[end]];
    if (first && last && end > at + 1)
      parts.push(`${first.index}/${first.term}..${last.index}/${last.term}`);
    else for (const entry of entries.slice(at, end + 1)) parts.push(formatEntry(entry));
    at = end + 1;
  }
  return parts.join(', ');
}

function isSameTerm(entries: readonly Entry[], one: number, other: number): boolean {
  return entries[one]?.term === entries[other]?.term;
}

function isPlain(entry: Entry | undefined): boolean {
  return entry?.payload.type === 'data' && formatPayload(entry) === '';
}

function formatEntry(entry: Entry): string {
  return `${entry.index}/${entry.term}${formatPayload(entry)}`;
}

function formatPayload({ index, payload }: Entry): string {
  switch (payload.type) {
    case 'noop':
      return ' (noop)';
    case 'configuration':
      return ` (${formatConfiguration(payload.configuration)})`;
    case 'data': {
      const text = new TextDecoder().decode(payload.data);
      return text === `${index}` ? '' : ` ${text}`;
    }
  }
}

/** Separates the halves of a joint configuration with a slash: 'voters ABD/ABC learners E'. */
export function formatConfiguration({ voters, outgoing, learners }: Configuration): string {
  const halves = outgoing.length > 0 ? `${voters.join('')}/${outgoing.join('')}` : voters.join('');
  return learners.length > 0
    ? `voters ${halves} learners ${learners.join('')}`
    : `voters ${halves}`;
}

// Turns and members.

export interface TurnContext {
  readonly before: View;
  readonly after: View;
  readonly now: number;
  readonly isFirstInstance: IsFirstInstance;
  /** Returns the suffix for a sent message: ' (lost)' or nothing. */
  readonly deliverySuffix: (message: Message) => string;
}

/** Formats a turn's changes, in the order in which the host carries them out, and its messages. */
export function formatTurn({ id }: Instance, effects: Effects, context: TurnContext): string[] {
  const { before, after, now } = context;
  const facts = [
    ...roleFacts(before, after),
    ...storageFacts(effects),
    ...(after.commit > before.commit ? [`commits ${after.commit}`] : []),
    ...(effects.committed.length > 0 ? [`applies ${span(effects.committed)}`] : []),
    ...effects.reads.map((read) => `grants read ${read.id} at ${read.index}`),
    ...effects.droppedReads.map((read) => `drops read ${read}`),
    ...(effects.openSnapshot ? ['opens a snapshot'] : []),
    ...(effects.closeSnapshot ? ['closes its snapshot'] : []),
    ...(effects.removed ? ['is removed'] : []),
    ...deadlineFacts(before, after, now),
  ];
  const line = facts.length > 0 ? [`${id} ${facts.join(', ')}`] : [];
  return [...line, ...formatMessages(effects.messages, context)];
}

export function roleFacts(before: View, after: View): string[] {
  const facts: string[] = [];
  if (after.role !== before.role) facts.push(`becomes ${after.role}`);
  else if (after.leader !== before.leader && after.role === 'follower')
    facts.push(after.leader === null ? 'knows no leader' : `follows ${after.leader}`);
  if (after.isSuspecting !== before.isSuspecting)
    facts.push(after.isSuspecting ? 'suspects' : 'suspects no more');
  return facts;
}

function storageFacts(effects: Effects): string[] {
  const { hardState, abandonReception, chunks, truncateFrom, append } = effects;
  const facts: string[] = [];
  if (hardState) {
    const { term, vote, termLeader, termLeaderBoot } = hardState;
    const mark = termLeader === null ? '' : ` leader ${termLeader}/${termLeaderBoot}`;
    facts.push(`saves t${term}${vote === null ? '' : ` vote ${vote}`}${mark}`);
  }
  if (abandonReception) facts.push('abandons what has come of a snapshot');
  for (const { id, next, install } of chunks) {
    facts.push(`stores a chunk of ${id}${next === null ? '' : ` up to '${next}'`}`);
    if (install) facts.push(`switches to ${formatSnapshot(install)}`);
  }
  if (truncateFrom !== null) facts.push(`cuts from ${truncateFrom}`);
  if (append.length > 0) facts.push(`appends [${formatEntries(append)}]`);
  return facts;
}

export function deadlineFacts(before: View, after: View, now: number): string[] {
  if (after.deadline === before.deadline) return [];
  return [after.deadline === null ? 'rests' : `wakes in ${after.deadline - now}`];
}

function span(entries: readonly Entry[]): string {
  const [first, last] = [entries[0]?.index, entries.at(-1)?.index];
  return first === last ? `${first}` : `${first}..${last}`;
}

export interface StatusContext {
  readonly isFirstInstance: IsFirstInstance;
  readonly founding: Configuration;
}

/**
 * Formats a member as one line, with its log as the terms of its entries. A leader's followers are
 * listed under it.
 */
export function formatMember(
  { id, core, boot }: Instance,
  storage: Storage,
  { isFirstInstance, founding }: StatusContext,
): string[] {
  const { role } = stateOf(core);
  const { index, term } = storage.start;
  const terms = storage.log.map((entry) => entry.term).join(' ');
  const configuration = formatConfiguration(core.configuration);
  const parts = [
    storage.removalReason ?? `${core.role} t${core.term}`,
    ...(core.leader !== null && core.leader !== id ? [`of ${core.leader}`] : []),
    `log ${index > 0 ? `after ${index}/${term} ` : ''}[${terms}] commit ${core.commitIndex}`,
    ...(configuration === formatConfiguration(founding) ? [] : [configuration]),
    ...(isFirstInstance(id, boot) ? [] : [`life ${boot}`]),
  ];
  const followers =
    role.type === 'leader'
      ? [...role.progress].map(([peer, one]) => formatProgress(peer, one))
      : [];
  return [`${id} ${parts.join(', ')}`, ...followers];
}

function formatProgress(peer: MemberId, progress: Progress): string {
  const { state, match, next, inflight, onRepairList, leaving } = progress;
  const window = inflight.length > 0 ? ` under way ${inflight.length}` : '';
  const flags = `${leaving ? ' leaving' : ''}${onRepairList ? ' given up' : ''}`;
  return `  ${peer} ${state} match ${match} next ${next}${window}${flags}`;
}
