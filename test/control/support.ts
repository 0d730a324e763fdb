/**
 * A deployment whose registry and tenants are real groups. Tests run its jobs with `runDueJobs`.
 *
 * Creating members takes most of the time, so the registry has only one. Pass `MEMBERS: '1'` where the size of
 * tenants does not matter either.
 */
import * as v from 'valibot';
import { memberPaths, parseMemberName, systemTenant } from '../../src/api/member.ts';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { createRouter } from '../../src/router/app.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { type Fake, fakeMembers, type Script } from '../router/support/members.ts';
import { type GroupOptions, RealGroup } from '../router/support/real-leader.ts';

export interface Deployment {
  readonly fake: Fake;
  /** The places of the tenant with this id, whether or not it has members. */
  readonly group: (id: string) => RealGroup;
  /** The ids of the groups that have members, including the registry. */
  readonly groups: () => string[];
  /** The places that vote in a group, according to its member with the newest state. */
  readonly voters: (id: string) => readonly number[];
  /** Places that have been wiped, as `tenant/place`. */
  readonly wiped: Set<string>;
  /** Requests to other members than the registry's. */
  readonly asked: () => string[];
}

let seeds = 0;

export function deployment(vars: Partial<RouterEnv> = {}, options: GroupOptions = {}): Deployment {
  const all = new Map<string, RealGroup>();
  const wiped = new Set<string>();
  const group = (tenant: string) => {
    // Group ids are drawn from the seed.
    const found = all.get(tenant) ?? new RealGroup({ tenant, seed: ++seeds, ...options });
    all.set(tenant, found);
    return found;
  };
  const script: Script = ({ tenant, place, request }) =>
    group(tenant).serve(place, tenant === systemTenant ? { ...request, groupSize: 1 } : request);
  const closed = { OPEN_DEFAULT: 'false', OPEN_TENANTS: 'false', API_TOKEN: 'secret' };
  const fake = fakeMembers(script, { ...closed, ...vars });
  fake.other = (name, url, body) => {
    const { tenant = '', place = 0 } = parseMemberName(name) ?? {};
    if (url === memberPaths.wipe) wiped.add(name);
    return group(tenant).fetch(place, url, body);
  };
  const groups = () => [...all.keys()].filter((id) => group(id).members.length > 0);
  const voters = (id: string) => group(id).members[0]?.voters.toSorted((a, b) => a - b) ?? [];
  const asked = () => [
    ...fake.sent.filter(({ tenant }) => tenant !== systemTenant).map(({ tenant }) => tenant),
    ...fake.others.filter((one) => !one.startsWith(systemTenant)),
  ];
  return { fake, group, groups, voters, wiped, asked };
}

const app = createRouter();

export interface Answered {
  readonly status: number;
  // biome-ignore lint/suspicious/noExplicitAny: whatever the route answers
  readonly json: any;
  readonly headers: Headers;
}

export type Ask = (
  method: string,
  path: string,
  body?: unknown,
  headers?: Record<string, string>,
) => Promise<Answered>;

/** Sends requests as the operator, and checks each answer against the table of routes. */
export function asker(env: () => RouterEnv): Ask {
  return async (method, path, body, headers) => {
    const sent = { authorization: 'Bearer secret', ...headers };
    const init = {
      method,
      headers: sent,
      ...(body !== undefined && { body: JSON.stringify(body) }),
    };
    const answer = await app.request(path, init, env());
    const text = await answer.text();
    const json = text === '' ? null : JSON.parse(text);
    const route = adminRoutes.find((one) => one.method === method && isAt(one.path, path));
    const schema = route?.answer[answer.status]?.['application/json'];
    if (schema) v.parse(schema, json);
    return { status: answer.status, json, headers: answer.headers };
  };
}

function isAt(pattern: string, path: string): boolean {
  return new RegExp(`^${pattern.replace(/\{\w+\}/, '[^/]+')}$`).test(path.replace(/\?.*/, ''));
}

/** The same deployment, whose router crashes after so many requests to members. */
export function crashingAfter(calls: number, env: RouterEnv): RouterEnv {
  const { RAFT_NODE } = env;
  let left = calls;
  const get = (id: never) => ({
    fetch: async (url: string, init: RequestInit) => {
      if (left <= 0) throw new Error('crashed');
      left -= 1;
      return (RAFT_NODE.get(id) as DurableObjectStub).fetch(url, init);
    },
  });
  const idFromName = (name: string) => RAFT_NODE.idFromName(name);
  return { ...env, RAFT_NODE: { ...RAFT_NODE, idFromName, get } } as unknown as RouterEnv;
}

/**
 * The same deployment, whose router dies when a member has taken its last call: it hears no answer and
 * does nothing more.
 */
export function dyingAfter(
  calls: number,
  env: RouterEnv,
): { readonly env: RouterEnv; readonly isDead: Promise<null> } {
  const { RAFT_NODE } = env;
  const death = Promise.withResolvers<null>();
  let left = calls;
  const get = (id: never) => ({
    fetch: async (url: string, init: RequestInit) => {
      left -= 1;
      const answer =
        left < 0 ? null : await (RAFT_NODE.get(id) as DurableObjectStub).fetch(url, init);
      if (left > 0 && answer !== null) return answer;
      death.resolve(null);
      return new Promise(() => {});
    },
  });
  const idFromName = (name: string) => RAFT_NODE.idFromName(name);
  const broken = {
    ...env,
    RAFT_NODE: { ...RAFT_NODE, idFromName, get } as unknown as typeof RAFT_NODE,
  };
  return { env: broken, isDead: death.promise };
}
