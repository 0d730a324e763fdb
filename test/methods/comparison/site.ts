/** An emulated deployment that starts from saved databases, and can undo its changes to them. */
import { Cloud } from '../../../bench/app/cloud.ts';
import type { EmulatedObject } from '../../../bench/app/object.ts';
import { EmulatedSql } from '../../../bench/app/storage.ts';
import type { Region } from '../../../cli/commands/drill/assumed.ts';
import { plainVariables } from '../../../self-hosted/node/serving/workerd-config.ts';
import { ownBindingsName } from '../../../src/common/settings/config.ts';
import type { QuorateEnv } from '../../../src/embed/open-store.ts';
import { seedRandomValues } from '../../sim/virtual-crypto.ts';
import '../../support/fixed-length-stream.ts';
import type { Worker } from './build.ts';
import { jwtSettings, secret } from './credentials.ts';
import { type Fetch, handlerAsFetch } from './http.ts';
import type { Conditions } from './scenario.ts';
import { type SocketOwner, socketMethods } from './sockets.ts';

export interface Saved {
  readonly atMs: number;
  readonly databases: Map<string, EmulatedSql>;
  readonly regions: ReadonlyMap<string, Region>;
}

export const epochMs = Date.UTC(2027, 0, 1, 6);

function variablesOf({ settings, tenant, credential }: Conditions) {
  return {
    ...Object.fromEntries(
      Object.entries(jwtSettings).map(([name, text]) => [`QUORATE_${name}`, text]),
    ),
    QUORATE_API_TOKEN: secret,
    MEMBERS: settings === 'three-members' ? '3' : '1',
    QUORATE_OPEN_DEFAULT: String(credential === 'none'),
    QUORATE_OPEN_TENANTS: String(tenant === 'implicit' || settings === 'standalone'),
    ...(settings === 'standalone' && {
      ...plainVariables(),
      [ownBindingsName]: 'true',
      SERVING_SINCE: String(epochMs),
    }),
  };
}

export class Site extends Cloud {
  readonly env: { readonly RAFT_NODE: DurableObjectNamespace };
  /** Reaches a router that the program does not use. */
  readonly direct: Fetch;
  private readonly worker: Worker;
  private readonly databases: Saved['databases'];
  private readonly regions: Map<string, Region>;

  constructor(worker: Worker, conditions: Conditions, { atMs, databases, regions }: Saved) {
    super({
      bundle: () => worker,
      classes: { RAFT_NODE: 'RaftNode' },
      vars: variablesOf(conditions),
    });
    worker.restart();
    this.worker = worker;
    this.databases = databases;
    this.regions = new Map(regions);
    this.world.now = atMs;
    // New IDs must differ from the saved ones.
    seedRandomValues(atMs === epochMs ? 1 : 2);
    this.env = this.envOf('weur', null) as Site['env'];
    this.direct = handlerAsFetch((request, ctx) => worker.default.fetch(request, this.env, ctx));
  }

  end(how: 'COMMIT' | 'ROLLBACK'): Saved {
    for (const { sql } of this.objects.values()) sql.exec(how);
    return { atMs: Math.ceil(this.world.now), databases: this.databases, regions: this.regions };
  }

  /** A saved object stays in its region, whoever calls it first in this site. */
  protected override objectOf(binding: string, name: string, hint: Region): EmulatedObject {
    const region = this.regions.get(name) ?? hint;
    this.regions.set(name, region);
    return super.objectOf(binding, name, region);
  }

  protected override databaseOf(name: string): EmulatedSql {
    const sql = this.databases.get(name) ?? new EmulatedSql();
    this.databases.set(name, sql);
    sql.exec('BEGIN');
    return sql;
  }

  protected override load(_: unknown, owner: EmulatedObject | null) {
    // The objects share an isolate, so the emulation cannot tell which of them still has a timer.
    owner?.stayAwake();
    const construct = (
      Member: Worker['RaftNode'],
      [state, env]: [DurableObjectState, QuorateEnv],
    ) => {
      const sockets = socketMethods(() => member as SocketOwner);
      const member: object = new Member(Object.assign(state, sockets), env);
      return member;
    };
    return { RaftNode: new Proxy(this.worker.RaftNode, { construct }) };
  }
}
