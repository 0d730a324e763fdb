import { env } from 'cloudflare:workers';
import { connect } from 'quorate-client';
import { useAll } from '../../client/everywhere.ts';

const tenant = 'workerd';
let lists = 0;
const service = {
  async fetch(url, init) {
    if (url.includes('dropped')) return fetch(env.SILENT, init);
    if (url.includes('prefix=')) lists += 1;
    return fetch(url.replace('https://quorate', env.SERVICE), init);
  },
};
const shared = connect(service, { tenant, concurrency: 2, timeout: '1h', attemptTimeout: '1h' });

const routes = {
  all: () => useAll(connect(env.SERVICE, { tenant })),
  drop: () => void shared.increment('dropped'),
  read: async () => (await shared.get('greeting', { timeout: '20s' })).text(),
  lists: () => lists,
  async flag({ cf }, ctx) {
    const options = { maxAge: '1h', waitUntil: (work) => ctx.waitUntil(work) };
    return (await connect(service, { tenant, cf }).config('flags/', options)).get('beta');
  },
  count: () =>
    connect([env.STOPPED, env.SERVICE], { tenant, once: false })
      .increment('n')
      .then(
        ({ value }) => value,
        ({ outcome }) => outcome,
      ),
};

export default {
  async fetch(request, _, ctx) {
    const route = routes[new URL(request.url).pathname.slice(1)];
    return Response.json((await route(request, ctx)) ?? null);
  },
};
