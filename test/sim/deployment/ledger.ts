/**
 * Everything that the checks need to know about a run: the requests with their responses, and each version of the
 * tenants' records, which is read from the registry's members as soon as one of them has applied it.
 */
import { create } from '@bufbuild/protobuf';
import type { Version } from '../../../cli/linearizability/history.ts';
import { RangeRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { defaultTenant, systemTenant } from '../../../src/common/protocol/member.ts';
import { tenantKey } from '../../../src/control/registry.ts';
import {
  originOf,
  parseRecord,
  retiredKey,
  type TenantRecord,
} from '../../../src/control/rows/record.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import type { StateMachine } from '../../../src/kv/state-machine.ts';
import { type Route, runningMemberOf, type Sites } from './sites.ts';

/** `order` sorts the moments within one millisecond too. */
export interface Moment {
  readonly order: number;
  readonly ms: number;
}

export interface Exchange {
  /** The line of the trace. */
  readonly text: string;
  readonly invoked: Moment;
  readonly completed: Moment;
  readonly route: Route;
  /** 0 if there was no response. */
  readonly status: number;
  // biome-ignore lint/suspicious/noExplicitAny: each route has its own response
  readonly json: any;
  readonly revision: number;
  readonly outcome: 'ok' | 'failed' | 'unknown';
}

export interface Token {
  readonly secret: string;
  readonly name: string;
  readonly issue: Exchange;
}

/** A client's read or write of a key. */
export interface Access extends Exchange {
  readonly name: string;
  readonly key: string;
  /** Undefined for a read. */
  readonly written: string | undefined;
  readonly token?: Token | undefined;
  /** A session's reads are not linearizable. */
  readonly session?: number;
  /** The origin by which the client has selected the tenant. */
  readonly storeId?: string;
  readonly isLogin?: true;
}

/** An operator's request that gives a name to a tenant, frees a name, or suspends a tenant. */
export interface Action extends Exchange {
  readonly name: string;
  readonly effect: 'take' | 'free' | 'suspend';
  /** The file that a restore reads. */
  readonly backup: string | undefined;
  readonly empties?: boolean;
}

export interface NameState {
  readonly since: Moment;
  readonly record: TenantRecord | null;
  /** The ID of the tenant that has the name. A tenant that is being created does not have it yet. */
  readonly holder: string | null;
}

export const isLinearizable = ({ session, written }: Access) =>
  session === undefined || written !== undefined;

/** The version that a successful access has written or read, or null if it found no key. */
export function versionOf({ key, written, revision, status, json }: Access): Version | null {
  if (written !== undefined) return { key, value: written, modRevision: revision };
  return status === 404 ? null : { key, value: json.value, modRevision: json.mod_revision };
}

export class Ledger {
  readonly accesses: Access[] = [];
  /** The requests that read and write no key, such as logins. */
  readonly admissions: Access[] = [];
  readonly actions: Action[] = [];
  readonly tokens: Token[] = [];
  /** The requests that state a tenant's size or its voters. */
  readonly sizes: (Exchange & { readonly name: string; readonly size: number })[] = [];
  readonly names = new Map<string, NameState[]>();
  private readonly fleet: Sites;
  private readonly log: (line: string) => void;
  private moments = 0;
  private registryRevision = 1;

  constructor(fleet: Sites, names: readonly string[], log: (line: string) => void) {
    this.fleet = fleet;
    this.log = log;
    for (const name of names)
      this.names.set(name, [
        { since: this.now(), record: null, holder: this.implicitHolder(name) },
      ]);
    fleet.beforeEvent = () => this.followRegistry();
  }

  now(): Moment {
    return { order: this.moments++, ms: this.fleet.world.now };
  }

  statesOf(name: string): NameState[] {
    return this.names.get(name) as NameState[];
  }

  current(name: string): NameState {
    return this.statesOf(name).at(-1) as NameState;
  }

  /** The IDs of the tenants that have had a record with this name, or the name itself. */
  idsOf(name: string): string[] {
    return [
      ...new Set(
        this.statesOf(name).flatMap(({ holder, record }) => record?.tenant.id ?? holder ?? []),
      ),
    ];
  }

  /** The ID that this tenant's customer began with. */
  originOf(name: string, id: string): string {
    const state = this.statesOf(name).findLast(({ record }) => record?.tenant.id === id);
    return state?.record ? originOf(state.record.tenant).id : id;
  }

  /** The successful accesses that this group has served. */
  servedBy(id: string): Access[] {
    return this.accesses.filter(({ outcome, route }) => outcome === 'ok' && route.last === id);
  }

  /** A recovery warns that it may lose what had not reached the survivor, whose revision this is. */
  allowLossAfter(id: string, revision: number): void {
    for (const access of this.servedBy(id))
      if (access.revision > revision) Object.assign(access, { outcome: 'unknown' });
  }

  private implicitHolder(name: string): string | null {
    return name === defaultTenant || this.fleet.vars.OPEN_TENANTS === 'true' ? name : null;
  }

  private followRegistry(): void {
    for (const instance of this.fleet.group(systemTenant).running) {
      const machine = runningMemberOf(instance)?.machine;
      while (machine && machine.revision > this.registryRevision) {
        // A recovery skips at least a million revisions, and compacts the history.
        const hasJumped = machine.revision - this.registryRevision > 500_000;
        this.registryRevision = hasJumped ? machine.revision : this.registryRevision + 1;
        for (const name of this.names.keys()) this.readName(machine, name);
      }
    }
  }

  private readName(machine: StateMachine, name: string): void {
    const row = this.readRow(machine, tenantKey(name));
    const before = this.current(name);
    if (row && row.modRevision === before.record?.modRevision) return;
    const record = row && parseRecord(row);
    const implicit = this.readRow(machine, retiredKey(name)) ? null : this.implicitHolder(name);
    const holder = record && record.tenant.state !== 'creating' ? record.tenant.id : implicit;
    if (record === before.record && holder === before.holder) return;
    this.statesOf(name).push({ since: this.now(), record, holder });
    const { id = 'no record', state, move } = record?.tenant ?? {};
    const notes = [
      id,
      state,
      move?.phase,
      record?.replacement && 'being replaced',
      record?.due && 'has a job',
    ];
    this.log(`registry: ${name}: ${notes.filter(Boolean).join(', ')}`);
  }

  private readRow(machine: StateMachine, key: string) {
    const request = { key: new TextEncoder().encode(key), revision: BigInt(this.registryRevision) };
    const found = drain(machine.range(create(RangeRequestSchema, request)));
    if (!found.ok) throw new Error(`cannot read the registry at revision ${request.revision}`);
    const [item] = found.response.kvs;
    return item
      ? { key, text: new TextDecoder().decode(item.value), modRevision: item.modRevision }
      : null;
  }
}
