/** Programs without the client library, whose retries would hide a router's error. */
// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
import { largeValue } from '../past.ts';
import type { Socket } from '../sockets.ts';
import { group, nothing } from './tools.ts';

/** A gateway's faults would test only the program itself. */
const only = {
  timeout: ['default'],
  client: ['new'],
  headers: ['kept'],
  link: ['fast'],
  versions: ['same'],
  fault: ['none', 'lost-reply', 'delay'],
  opening: ['url', 'token-only', 'mounted', 'grant'],
} as const;

const rest = group(
  { only: { ...only, opening: [...only.opening, 'store', 'store-id'] } },
  {
    async 'http-get'({ http, sized, given }) {
      await given(sized(0, 1), largeValue);
      return (await http(`GET /v1/kv/${sized('k', '~/0')}`)).length;
    },
    async 'http-list'({ http, sized, given }) {
      await given(sized(0, 130));
      return (await http('GET /v1/kv?prefix=')).items.length;
    },
    'http-put': ({ http, write, sized }) =>
      write(http('PUT /v1/kv/k', sized('1', largeValue))).then(nothing),
    'http-delete': ({ http, write }) => write(http('DELETE /v1/kv/gone'), 'gone').then(nothing),
    'http-touch': ({ http, write }) => write(http('POST /v1/touch/k', { ttl: '1h' })).then(nothing),
    'http-once': ({ http, write }) =>
      write(http('POST /v1/increment/k', {}, { 'idempotency-key': 'mine' })).then(nothing),
    async 'http-if-match'({ http, write }) {
      const { mod_revision } = await http('GET /v1/kv/k?as=json');
      await write(http('PUT /v1/kv/k', '1', { 'if-match': `"${mod_revision}"` }));
    },
    async 'http-txn'({ http, write, past, sized }) {
      const then = [{ type: 'put', key: 'k', value: sized('1', largeValue) }];
      return (await write(http('POST /v1/txn', { tenant_id: past.id, then }))).succeeded;
    },
    async 'http-lease'({ http }) {
      const { id } = await http('POST /v1/leases', { ttl: '1h' });
      await http(`PUT /v1/kv/own?lease=${id}`, '1');
      await http(`POST /v1/leases/${id}/keepalive`);
      await http(`DELETE /v1/leases/${id}`);
    },
    async 'http-lock'({ http, write }) {
      const { token } = await http('POST /v1/locks/job', { ttl: '1h' });
      await write(http('PUT /v1/kv/k', '1', { 'kv-fence': `job=${token}` }));
      await http('POST /v1/locks/job/renew', undefined, { 'if-match': `"${token}"` });
      await http('DELETE /v1/locks/job', undefined, { 'if-match': `"${token}"` });
    },
    async 'http-long-poll'({ http, change }) {
      const { mod_revision } = await http('GET /v1/kv/c/a?as=json');
      void change();
      return String(
        await http('GET /v1/kv/c/a', undefined, {
          'if-none-match': `"${mod_revision}"`,
          prefer: 'wait=30',
        }),
      );
    },
    async 'http-events'({ http, change, past }) {
      void change();
      const path = `/v1/watch?prefix=c/&from=${past.revision + 1}`;
      for await (const chunk of await http(`GET ${path}`, undefined, {
        accept: 'text/event-stream',
      }))
        if (Buffer.from(chunk).includes('"value":"6"')) return;
      throw new Error('the stream has ended');
    },
  },
);

/** Sends one message, and waits for one that contains `wanted`. */
const converse = (socket: Socket, message: object, wanted: string) =>
  new Promise<void>((resolve, reject) => {
    socket.accept();
    socket.on('message', ({ data }) => String(data).includes(wanted) && resolve());
    socket.on('close', ({ code, reason }) => reject(Object.assign(new Error(reason), { code })));
    socket.send(JSON.stringify(message));
  });

const upgrade = { upgrade: 'websocket' };
const key = btoa('k');

const others = group(
  { only },
  {
    async 'http-socket'({ http, change, past }) {
      void change();
      const socket = await http('GET /v1/watch', undefined, {
        ...upgrade,
        'sec-websocket-protocol': 'kv.v1',
      });
      await converse(
        socket,
        { op: 'watch', id: 1, prefix: 'c/', from: past.revision + 1 },
        '"value":"6"',
      );
    },
    async 'http-ticket'({ http }) {
      const { ticket } = await http('POST /v1/tickets', { scope: 'watch' });
      await http(`GET /v1/watch?key=k&ticket=${ticket}`, undefined, {
        authorization: '',
        accept: 'text/event-stream',
      });
    },
    async 'http-me'({ http, past }) {
      return JSON.stringify(await http('GET /v1/me')).includes(past.id);
    },
    'http-status': async ({ http }) => (await http('GET /v1/status')).members.length,
    'http-snapshot': async ({ http }) => (await http('GET /v1/snapshot')).length > 0,
    'http-history': async ({ http }) => Object.keys(await http('GET /v1/changes?key=k')),
    async 'http-election'({ http }) {
      await http('POST /v1/elections/job/campaign', { value: 'me', ttl: '1h' });
      return (await http('GET /v1/elections/job')).value;
    },
    async 'etcd-lock'({ http }) {
      const { ID } = await http('POST /v3/lease/grant', { TTL: 3_600 });
      const held = await http('POST /v3/lock/lock', { name: btoa('job'), lease: ID });
      await http('POST /v3/lock/unlock', { key: held.key });
      await http('POST /v3/lease/revoke', { ID });
    },
    async 'etcd-socket'({ http, change, past }) {
      void change();
      const create_request = { key: btoa('c/a'), start_revision: past.revision + 1 };
      await converse(
        await http('GET /v3/watch', undefined, upgrade),
        { create_request },
        btoa('6'),
      );
    },
    'etcd-range': async ({ http }) => (await http('POST /v3/kv/range', { key })).kvs[0].value,
    'etcd-put': ({ http, write, sized }) =>
      write(http('POST /v3/kv/put', { key, value: btoa(sized('1', largeValue)) })).then(nothing),
    async 'etcd-txn'({ http, write, sized }) {
      const success = [{ request_put: { key, value: btoa(sized('1', largeValue)) } }];
      await write(http('POST /v3/kv/txn', { success }));
      return (await http('POST /v3/kv/deleterange', { key: btoa('gone') })).deleted;
    },
  },
);

export const plainHttp = { ...rest, ...others };
