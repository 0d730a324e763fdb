// @module-tag long
/** An application calls a procedure in the store's Worker, with the code of docs/develop/frameworks.md. */
import { readFileSync } from 'node:fs';
import { build, transform } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare, type Request, Response } from 'miniflare';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { workerBuild } from '../../../scripts/build-worker.ts';

const page = readFileSync('docs/develop/frameworks.md', 'utf8');
const fileOf = (name: string) => page.split(`\`${name}\`:\n\n\`\`\`ts\n`)[1]?.split('```')[0] ?? '';
const confirm = page.split('### Schedule work')[1]?.split(/```(?:ts)?/)[1];
const shop =
  confirm +
  fileOf('store/shop.ts').replace('  return ticket;', '  tx.schedule(confirm, { id });\n$&');

/** The order `lost` loses the leader's response, and `crashed` loses the store's. Both have been committed. */
const faults = `
  const sell = async (db, order) => {
    const ticket = await buy(db, order);
    if (order.fault === 'lost') throw new QuorateError({ code: 'commit-timeout', outcome: 'unknown', message: 'lost' });
    if (order.fault === 'crashed') throw new Error('crashed');
    return ticket;
  };
  Server.prototype.throws = () => sell({ transaction: async () => '1' }, { fault: 'lost' });`;
const store =
  shop +
  fileOf('store/worker.ts')
    .replace(/^.* from '\.\/shop';$/m, '')
    .replace('withProcedures(buy)', 'withProcedures(buy, confirm)')
    .replace('await buy(', 'await sell(') +
  faults;
const application = `${shop}
  import { connect, QuorateError } from 'quorate/client';
  const calls = {
    buy: (env, order) => buyTicket(env.QUORATE, order),
    sold: async (env) => (await connect(env.QUORATE).get('public/sold')).json(),
    rules: async (env) => (await (await env.QUORATE.fetch('http://store/v1/status')).json()).members.map(({ rules }) => rules?.applied),
    throws: (env) => env.QUORATE.throws().catch((error) => [error instanceof QuorateError, error.code, error.outcome]),
  };
  export default { fetch: async (request, env) => Response.json(await calls[request.url.split('/')[3]](env, await request.json())) };`;

async function workerOf(name: string, contents: string) {
  const { outputFiles } = await build({
    ...workerBuild,
    stdin: { contents, loader: 'ts', resolveDir: workerBuild.absWorkingDir },
    alias: { 'quorate/client': './client/index.ts', 'quorate/worker': './src/worker.ts' },
  });
  const script = outputFiles[0]?.text ?? '';
  return { name, modules: true, script, compatibilityDate: '2026-11-17' };
}

let miniflare: Miniflare;
let log = '';
const confirmations = new Map<string, string | null>();

beforeAll(async () => {
  const workers = [
    {
      ...(await workerOf('app', application)),
      serviceBindings: { QUORATE: { name: 'store', entrypoint: 'Server' } },
    },
    {
      ...(await workerOf('store', store)),
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
      outboundService({ url, headers }: Request) {
        confirmations.set(url, headers.get('idempotency-key'));
        return new Response();
      },
    },
  ];
  const handleStructuredLogs = ({ message }: { message: string }) => {
    log += message;
  };
  miniflare = new Miniflare(
    convertV4MiniflareOptions({ cf: false, workers, handleStructuredLogs }),
  );
  await miniflare.ready;
});
afterAll(() => miniflare.dispose());

async function call(name: string, input: object = {}): Promise<unknown> {
  const init = { method: 'POST', body: JSON.stringify(input) };
  return (await miniflare.dispatchFetch(`http://app/${name}`, init)).json();
}

it("the store's leader runs the procedure", async () => {
  expect(await call('buy', { id: 'a' })).toEqual({ ok: true, ticket: 1 });
  expect(await call('buy', { id: 'a' })).toEqual({ ok: true, ticket: 1 });
  expect(await call('rules')).toContain(22);
  expect(log).not.toContain('ran in its caller');
});

it('the procedure schedules a task', async () => {
  await call('buy', { id: 'a' });
  await expect
    .poll(() => confirmations.get('https://mail.example.com/orders/a'), { timeout: 30_000 })
    .toBeTruthy();
});

it('a development server in Node gets a plain object', async () => {
  const { code } = await transform(shop.slice(shop.indexOf('export async function')), {
    loader: 'ts',
  });
  const { buyTicket } = await import(`data:text/javascript,${encodeURIComponent(code)}`);
  const { QUORATE } = await miniflare.getBindings('app');
  const reply = await buyTicket(QUORATE, { id: 'a' });
  expect(reply).toEqual({ ok: true, ticket: 1 });
  expect(Object.getPrototypeOf(reply)).toBe(Object.prototype);
});

it('a refusal keeps its code and outcome', async () => {
  expect(await call('buy', { id: 'x'.repeat(70_000) })).toEqual({
    ok: false,
    code: 'value-too-large',
    outcome: 'not-applied',
  });
});

it.for([
  ['lost', 'commit-timeout'],
  ['crashed', 'no-answer'],
])('a %s call has an unknown outcome, and its retry sells nothing', async ([fault, code]) => {
  const ticket = Number(await call('sold')) + 1;
  expect(await call('buy', { id: fault, fault })).toEqual({ ok: false, code, outcome: 'unknown' });
  expect(await call('sold')).toBe(ticket);
  expect(await call('buy', { id: fault })).toEqual({ ok: true, ticket });
});

it('a thrown error keeps its fields, but not its class', async () => {
  expect(await call('throws')).toEqual([false, 'commit-timeout', 'unknown']);
});
