/**
 * Applies the commands of one log entry, in their order, to the state. Never fails: an expected error
 * is a result, equal on every member.
 *
 * An entry with one command can take several turns: applying yields between pages of work, and
 * nothing of the entry is visible before the end. An entry with several commands is applied in one
 * turn, so the leader gives a large command an entry of its own (node-do/queues/proposals.ts).
 */

import type { As, Command } from '../../common/gen/command_pb.js';
import { maxRequestBytes } from '../../common/protocol/limits.ts';
import { operatorName, versionAuthorOf } from '../access/author.ts';
import { type Caller, permitInPages } from '../access/permit.ts';
import type { DecodedBatch } from '../common/batch.ts';
import {
  auditRulesVersion,
  clusterRulesVersion,
  sizeLimitRulesVersion,
} from '../common/rules-versions.ts';
import { drain } from '../reads/range.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import type { Store } from '../state/store.ts';
import { auditEntryOf, writeAudit } from './audit.ts';
import { expireAccessed } from './expiry.ts';
import { decodeCommand } from './fast-path.ts';
import type { CommandResult } from './result.ts';
import { applyPermitted, auditEventOf, lookUp, rulesOf } from './table.ts';
import { type EntryBudget, visitLimitError } from './write.ts';

/**
 * The maximum size of an encoded Command, by rules version: maxRequestBytes plus a tag and a
 * length, then room for Once, and then room for As with a token of up to 2 KiB.
 */
const commandBytesMax = [maxRequestBytes + 64, maxRequestBytes + 128, maxRequestBytes + 4_096];

const noHash = new Uint8Array();

export interface EntryResults {
  /** One result for each command. */
  readonly results: readonly CommandResult[];
  /** Size of all results together, as ReplyBudget charges it. */
  readonly bytes: number;
}

export type Applied =
  | ({
      readonly ok: true;
      /**
       * The work of this call: rows read in ranges, plus ten per row written. It varies by member.
       */
      readonly work: number;
    } & EntryResults)
  /** The entry needs newer code. It was not applied, and no later entry may be. */
  | { readonly ok: false; readonly unknownVersion: number };

/** `applyPart` has not finished the entry, and nothing of it is visible. */
export interface Unfinished {
  readonly ok: 'unfinished';
  /** The work of this call, as in `Applied`. */
  readonly work: number;
}

/** `index` is the entry's log index. The batch contains encoded Command messages. */
export function* applyCommands(
  store: Store,
  batch: DecodedBatch,
  index: number,
): Generator<void, EntryResults> {
  const { limits } = store;
  const { rulesVersion } = batch;
  const entry: EntryBudget = {
    changesLeft: limits.changes,
    replyBytesLeft: limits.entryReplyBytes,
    visitsLeft: limits.visits,
    visitsBefore: limits.visits,
  };
  const results: CommandResult[] = [];
  const bytesMax = commandBytesMax[Math.min(rulesVersion, commandBytesMax.length) - 1] ?? 0;
  const { commands } = batch;
  for (const [at, data] of commands.entries()) {
    store.stamp.who = batch.isByOperator(at) ? operatorName : '';
    const command = tryDecode(data, bytesMax);
    if (!command.ok) results.push(command);
    else if (rulesVersion < rulesOf(command.response)) results.push(failure('NotCapable'));
    else {
      const steps = applyCommand(store, command.response, entry, index);
      results.push(commands.length === 1 ? yield* steps : drain(steps));
    }
  }
  return { results, bytes: limits.entryReplyBytes - entry.replyBytesLeft };
}

/** Applies the command with the permissions of its caller. */
function* applyCommand(
  store: Store,
  outer: Command,
  entry: EntryBudget,
  index: number,
): Generator<void, CommandResult> {
  const { op } = outer;
  const isNamed = op.case === 'as' || op.case === 'byToken';
  const command = isNamed ? op.value.command : outer;
  if (!command) return failure('NotCapable');
  const { spec, request } = lookUp(command);
  const sender = spec.sender(request);
  const context = { entry, index, command, isOutermost: !isNamed };
  if (sender === 'leader' && !isNamed) return yield* applyPermitted(store, context);
  const caller = callerOf(outer, store.progress.rulesVersion);
  if (caller) store.stamp.who = versionAuthorOf(store, caller);
  const hasOldRules = store.progress.rulesVersion < sizeLimitRulesVersion;
  entry.visitsBefore = entry.visitsLeft;
  const refused =
    store.auth.enabled || caller?.kind === 'apiToken'
      ? yield* permitInPages(store, caller, spec.needs(request), entry)
      : null;
  if (refused) return failure(hasOldRules ? refused : visitLimitError(store, refused, entry));
  // Under older rules, the permission check's visits count as those of earlier commands.
  if (hasOldRules) entry.visitsBefore = entry.visitsLeft;
  if (sender === 'operator' && caller?.kind !== 'operator') return failure('PermissionDenied');
  const event =
    store.progress.rulesVersion >= auditRulesVersion ? auditEventOf(store, command) : null;
  const audit = event && auditEntryOf(store, outer, command, caller, event);
  const mayExpire = store.fixed.hasDue(store.fixed.entryTime) && !store.settings.writeRefusal;
  const overdue = mayExpire ? expireAccessed(store, spec.needs(request), entry) : 'none';
  if (overdue === 'backlog') return failure('TooManyRequests');
  const steps = applyPermitted(store, context);
  // The deletes are already visible, so the entry must end in this turn.
  const result = overdue === 'expired' ? drain(steps) : yield* steps;
  if (audit && result.ok) writeAudit(store, audit, index);
  return result;
}

function callerOf({ op }: Command, rulesVersion: number): Caller | null {
  if (op.case === 'byToken') {
    const { id = '', hash = noHash, identity } = op.value.token ?? {};
    return { kind: 'apiToken', id, hash, ...(identity && { identity }) };
  }
  return op.case === 'as' ? userOf(op.value, rulesVersion) : null;
}

function userOf({ operator, token, user }: As, rulesVersion: number): Caller {
  if (operator) return { kind: 'operator' };
  // Code with older rules ignores the name.
  const isNamed = user !== '' && rulesVersion >= clusterRulesVersion;
  return isNamed ? { kind: 'named', name: user } : { kind: 'token', token };
}

/** Returns the first rules version that supports a command, or 1 if it cannot be decoded. */
export function rulesNeededBy(data: Uint8Array): number {
  const command = tryDecode(data, data.length);
  return command.ok ? rulesOf(command.response) : 1;
}

function tryDecode(data: Uint8Array, bytesMax: number): Outcome<Command> {
  if (data.length > bytesMax) return failure('RequestTooLarge');
  try {
    return { ok: true, response: decodeCommand(data) };
  } catch {
    return failure('NotCapable');
  }
}
