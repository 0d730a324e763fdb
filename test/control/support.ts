/** Members of any number of tenants, each with a real state machine of its own. */
import * as v from 'valibot';
import { memberPaths, parseMemberName, systemTenant } from '../../src/api/member.ts';
import { randomId } from '../../src/group/snapshot/write.ts';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { createRouter } from '../../src/router/app.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { type Fake, failure, fakeMembers } from '../router/support/members.ts';
import { storeLeader } from '../router/support/store.ts';

export interface Deployment {
  readonly fake: Fake;
  /** Groups by the name of their objects. */
  readonly groups: Map<string, ReturnType<typeof storeLeader>>;
  /** Of the groups whose members were changed; [1, 2, 3] of the others. */
  readonly voters: Map<string, number[]>;
  /** Places that have been wiped, as `tenant/place`. */
  readonly wiped: Set<string>;
  /** Requests to other members than the registry's. */
  readonly asked: () => string[];
}

/**
 * A member's first request founds its group; `status` and `birth` do not. `aboutBytes`: how large each group
 * says that it is.
 */
export function deployment(vars: Partial<RouterEnv> = {}, aboutBytes = 0n): Deployment {
  const groups: Deployment['groups'] = new Map();
  const voters: Deployment['voters'] = new Map();
  const wiped = new Set<string>();
  const fake = fakeMembers(
    (sent) => {
      if (wiped.has(`${sent.tenant}/${sent.place}`)) return failure('TenantDeleted');
      const group = groups.get(sent.tenant) ?? storeLeader(undefined, aboutBytes);
      groups.set(sent.tenant, group);
      const { op } = sent.request;
      if (op.case === 'changeMembership') voters.set(sent.tenant, op.value.voters);
      return group.script(sent);
    },
    { OPEN_DEFAULT: 'false', OPEN_TENANTS: 'false', API_TOKEN: 'secret', ...vars },
  );
  fake.other = (name, url) => {
    const { tenant = '', place = 0 } = parseMemberName(name) ?? {};
    if (url === memberPaths.wipe) {
      wiped.add(name);
      groups.delete(tenant);
      // The group has moved on from the founding places.
      return Response.json(place === 1 ? [2, 7] : []);
    }
    if (url !== memberPaths.status) return new Response();
    const born = groups.has(tenant);
    const role = place === 1 ? 'leader' : 'follower';
    const named = born ? (voters.get(tenant) ?? [1, 2, 3]) : [];
    const revision = groups.get(tenant)?.machine.machine.revision ?? 0;
    const groupId = groupIdOf(groups.get(tenant));
    const about = { tenant, place, born, groupId, role, revision, term: 1 };
    return Response.json({ ...about, voters: named, learners: [] });
  };
  const asked = () => [
    ...fake.sent.filter(({ tenant }) => tenant !== systemTenant).map(({ tenant }) => tenant),
    ...fake.others.filter((one) => !one.startsWith(systemTenant)),
  ];
  return { fake, groups, voters, wiped, asked };
}

const groupIds = new WeakMap<object, string>();

function groupIdOf(group: object | undefined): string | null {
  if (group === undefined) return null;
  if (!groupIds.has(group)) groupIds.set(group, randomId());
  return groupIds.get(group) as string;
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
