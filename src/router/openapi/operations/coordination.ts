/** Leases, locks and elections. */
import { created_at, eventOf, type Operations } from './common.ts';

const lease = { id: '7', ttl: 30, granted_ttl: 30, keys: [] };
const held = { token: 6, lease: '1092378597165430008', expires_in: 60 };
const holderHeaders = { headers: { 'if-match': '"6"' } };
const holding = { ...held, token: 8 };
const leaderHeaders = { headers: { 'if-match': '"8"' } };

export const coordinationOperations: Operations = {
  'POST /v1/leases': {
    text: 'Grant a lease',
    isHarmless: true,
    problems: ['space-quota', 'lease-exists'],
    client: `const lease = await db.leases.grant('30s');
await db.put('session', 'me', { lease });`,
    body: { ttl: '30s', id: '7' },
    status: 201,
    response: { id: '7', ttl: 30 },
  },
  'GET /v1/leases': {
    text: 'List leases',
    client: `const leases = await db.leases.list({ keys: true });`,
    path: '/v1/leases?keys=true',
    response: { leases: [lease], next_cursor: null, revision: 5 },
  },
  'GET /v1/leases/{id}': {
    text: 'Read a lease. The response includes the remaining time to live.',
    problems: ['lease-not-found'],
    path: '/v1/leases/7?keys=true',
    response: lease,
  },
  'POST /v1/leases/{id}/keepalive': {
    text: 'Keep a lease alive. Resets its time to live.',
    isHarmless: true,
    problems: ['lease-not-found'],
    path: '/v1/leases/7/keepalive',
    response: { id: '7', ttl: 30 },
  },
  'DELETE /v1/leases/{id}': {
    text: 'Revoke a lease. Deletes the keys that are attached to it.',
    problems: ['lease-not-found'],
    path: '/v1/leases/7',
    response: { revision: 5 },
  },
  'POST /v1/locks/{+name}': {
    text: 'Acquire a lock. With `wait`, the request blocks until you hold the lock or that time has passed.',
    isHarmless: true,
    problems: ['space-quota', 'lock-held'],
    client: `await db.withLock('locks/job', async (lock) => {
  await lock.put('report', 'done');
});`,
    path: '/v1/locks/locks/job',
    body: { ttl: '60s', owner: 'me' },
    response: held,
  },
  'GET /v1/locks': {
    text: 'List locks and elections. The response includes the holders and the waiting clients.',
    client: `const locks = await db.locks();`,
    response: {
      locks: [
        {
          name: 'locks/job',
          kind: 'lock',
          ...held,
          owner: 'me',
          since: created_at,
          waiting: 0,
          queue: [],
        },
      ],
      next_cursor: null,
      revision: 6,
    },
  },
  'GET /v1/locks/{+name}': {
    text: 'Get the holder of a lock',
    path: '/v1/locks/locks/job',
    response: { held: true, ...held, owner: 'me' },
  },
  'POST /v1/locks/{+name}/renew': {
    text: 'Renew a lock. Resets its time to live.',
    isHarmless: true,
    path: '/v1/locks/locks/job/renew',
    ...holderHeaders,
    response: held,
  },
  'DELETE /v1/locks/{+name}': {
    text: 'Release a lock',
    path: '/v1/locks/locks/job',
    ...holderHeaders,
    response: { revision: 7 },
  },
  'POST /v1/elections/{+name}/campaign': {
    text: 'Campaign in an election. With `wait`, the request blocks until you are the leader or that time has passed.',
    isHarmless: true,
    problems: ['space-quota', 'lock-held'],
    client: `for await (const term of db.elect('locks/scheduler', 'a'))
  console.log('leader until this iteration ends');`,
    path: '/v1/elections/locks/scheduler/campaign',
    body: { ttl: '60s', value: 'a' },
    response: holding,
  },
  'GET /v1/elections/{+name}': {
    text: 'Get the leader of an election',
    path: '/v1/elections/locks/scheduler',
    response: { held: true, ...holding, value: 'a' },
  },
  'POST /v1/elections/{+name}/renew': {
    text: 'Renew leadership. Resets its time to live.',
    isHarmless: true,
    path: '/v1/elections/locks/scheduler/renew',
    ...leaderHeaders,
    response: holding,
  },
  'PUT /v1/elections/{+name}': {
    text: "Replace the leader's value",
    problems: ['space-quota'],

    path: '/v1/elections/locks/scheduler',
    ...leaderHeaders,
    body: { value: 'b' },
    response: { revision: 9 },
  },
  'GET /v1/elections/{+name}/observe': {
    text: 'Observe an election. Streams the current leader, then every change.',
    path: '/v1/elections/locks/scheduler/observe',
    response: eventOf('leader', { revision: 9, token: 8, value: 'b', lease: held.lease }),
  },
  'DELETE /v1/elections/{+name}': {
    text: 'Resign as the leader',
    path: '/v1/elections/locks/scheduler',
    ...leaderHeaders,
    response: { revision: 10 },
  },
};
