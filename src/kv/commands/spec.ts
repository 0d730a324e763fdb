/**
 * What every command declares. No property has a default, so none can be forgotten.
 *
 * All members must decide alike, whichever release they run. Changing a property of a released command
 * therefore takes a new rules version, unless only the leader uses the property.
 */

import type { Command } from '../../common/gen/command_pb.js';
import type { RequestOp } from '../../common/gen/rpc_pb.js';
import type { Needs } from '../access/needs.ts';
import type { Settings } from '../state/settings.ts';
import type { Store } from '../state/store.ts';
import type { AuditEvent } from './audit.ts';
import type { CommandResult } from './result.ts';
import type { EntryBudget } from './write.ts';

export type CommandCase = NonNullable<Command['op']['case']>;
type RequestOf<Case> = Extract<Command['op'], { case: Case }>['value'];

export type KeyOperation = Pick<RequestOp, 'request'>;

export interface CommandSpec<Case extends CommandCase, Request = RequestOf<Case>> {
  /** The first rules version that supports the request. */
  rulesVersion(request: Request): number;
  /**
   * Who sends it. An `operator` command needs the deployment's secret even if auth is disabled. A
   * `leader` command has no caller and skips the permission check, so no route may accept one.
   */
  sender(request: Request): 'client' | 'operator' | 'leader';
  /** The permissions that its caller needs. */
  needs(request: Request): Needs;
  /** The error if a suspension, deletion or migration of the tenant blocks it, or null. */
  refusal(settings: Settings, request: Request): Settings['writeRefusal'];
  /** Whether the CORRUPT alarm blocks it. */
  isRefusedIfCorrupt(request: Request): boolean;
  /** How many bytes it can add, as etcd's quota counts them. NOSPACE blocks it unless this is 0. */
  bytesAdded(request: Request): number;
  /** Its puts, deletes and transactions, from which the leader estimates its cost. */
  operations(request: Request): readonly KeyOperation[];
  /** If true, its response needs a case in `OnceResult` (once.proto). */
  readonly allowsIdempotencyKey: boolean;
  /** What the audit log records if it succeeds, or null. */
  readonly auditEvent: ((request: Request) => AuditEvent | null) | null;
  /** A command that can take long is a generator, which yields between pages of work. */
  apply(
    store: Store,
    request: Request,
    context: CommandContext,
  ): CommandResult | Generator<void, CommandResult>;
}

export interface CommandContext {
  readonly entry: EntryBudget;
  /** The entry's log index. */
  readonly index: number;
  /** The message that contains the request. */
  readonly command: Command;
  /** False if the command is wrapped in `once`, `as` or `byToken`. */
  readonly isOutermost: boolean;
}
