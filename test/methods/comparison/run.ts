/** Runs one scenario on one build. */

import type { ConnectOptions } from '../../../client/index.ts';
import { memberPaths } from '../../../src/common/protocol/member.ts';
import { sleep } from '../../../src/common/runtime/clock.ts';
import type { QuorateEnv } from '../../../src/embed/open-store.ts';
import type { Build } from './build.ts';
import { secret, tokensOf } from './credentials.ts';
import { Effects } from './effects.ts';
import { Gateway, type Hooks } from './gateway.ts';
import { type Fetch, httpOf, type Init } from './http.ts';
import { open } from './opening.ts';
import { origin, pastOf, pathOf, putAll, tenantOf } from './past.ts';
import { programOf } from './programs/index.ts';
import type { Tools } from './programs/tools.ts';
import { plain, type Scenario } from './scenario.ts';
import { Site } from './site.ts';

export interface Result {
  readonly kind: 'success' | 'error' | 'hang';
  /** The program's value, or its error's code and outcome. */
  readonly outcome: string;
  readonly message?: string;
  readonly state: string;
  /** Names the broken guarantee, if there is one. */
  readonly violation: string | undefined;
  readonly steps: readonly string[];
}

export interface Setup extends Pick<Hooks, 'isTarget' | 'log'> {
  readonly worker: Build;
  readonly client: Pick<Build, 'newLibrary'>;
  /** The build that has played the past. */
  readonly data: Build;
}

/** Longer than two calls with the default timeout and the release of a lock. */
const hangMs = 100_000;
const timeouts = {
  default: {},
  'call-2s': { timeout: '2s' },
  'attempt-1s': { attemptTimeout: '1s' },
} as const;

function endOf(program: Promise<unknown>) {
  return Promise.race<Pick<Result, 'kind' | 'outcome' | 'message'>>([
    sleep(hangMs).then(() => ({ kind: 'hang', outcome: 'a hang' })),
    program.then(
      (value) => ({ kind: 'success', outcome: JSON.stringify(value) ?? 'nothing' }),
      ({ name, code = name, outcome, message }) => ({
        kind: 'error',
        outcome: outcome ? `${code} (${outcome})` : String(code),
        message,
      }),
    ),
  ]);
}

/** The router outlives a site, so its binding leads to the current one. */
function envOf(now: { readonly site: Site; readonly gateway: Gateway }): QuorateEnv {
  const get = (name: DurableObjectId, options?: object) => ({
    async fetch(url: string, init?: RequestInit) {
      // Nothing waits for a wake call, so losing its reply would spare the request.
      const isLost = now.gateway.losesReply && url !== memberPaths.nothing;
      if (isLost) now.gateway.losesReply = false;
      const reply = await now.site.env.RAFT_NODE.get(name, options).fetch(url, init);
      if (!isLost) return reply;
      throw Object.assign(new Error('Network connection lost.'), { retryable: true });
    },
  });
  return { ...now.site.env, RAFT_NODE: { ...now.site.env.RAFT_NODE, get } as never };
}

/** Creates the program's client and router, and makes them as warm or as stale as the scenario says. */
async function prepare(scenario: Scenario, { worker, client, data }: Setup) {
  const past = await pastOf(data, scenario);
  const earlier = await pastOf(data, { ...scenario, past: 'none' });
  const now = {
    site: new Site(worker.members, scenario, earlier),
    gateway: new Gateway({ ...plain, headers: scenario.headers }),
    /** Serves the requests instead of the program's router. */
    detour: undefined as Fetch | undefined,
  };
  worker.router.restart();
  const through =
    (router: Fetch): Fetch =>
    (url, init) =>
      now.gateway.forward(now.detour ?? router, url, init);
  const { service, tenant, base, fetch } = open(
    worker.router,
    envOf(now),
    scenario,
    past.savedId,
    through,
  );
  Object.assign(globalThis, { fetch });

  // A store acts as the operator, and refuses a token.
  const tokens = scenario.opening.startsWith('store') ? [] : tokensOf[scenario.credential](past);
  let issued = 0;
  const nextToken = () => tokens[issued++ % tokens.length];
  const library = client.newLibrary();
  const options = {
    token: tokens.length > 1 ? nextToken : tokens[0],
    ...timeouts[scenario.timeout],
  };
  const connect = (more?: ConnectOptions) =>
    library.connect(service, { ...options, ...(tenant !== undefined && { tenant }), ...more });
  const [db, http] = [connect(), httpOf(fetch, base, nextToken)];

  const use = async (age: 'stale' | 'warm', viaRouter = http) => {
    if (scenario.router === age) await viaRouter('GET /v1/kv/k').catch(() => {});
    now.detour = (url, init) =>
      now.site.direct(url.replace(/.*?(?=\/v1\/)/, origin + pathOf(scenario)), {
        ...init,
        headers: { ...init.headers, authorization: `Bearer ${secret}` },
      });
    if (scenario.client === age) await db.get('c/a', { timeout: '30s' });
    now.detour = undefined;
  };
  const [earlierToken] = tokensOf[scenario.credential](earlier);
  await now.site.world.settle(
    use(
      'stale',
      httpOf(fetch, base, () => earlierToken),
    ),
  );
  await now.site.world.pass(20_000);
  now.site.end('ROLLBACK');
  now.site = new Site(worker.members, scenario, { ...past, atMs: past.atMs + 30_000 });
  await now.site.world.settle(use('warm'));
  const admin = () => library.connectAdmin(scenario.opening === 'url' ? origin : service, options);
  return { now, tools: { db, connect, admin, http, library, service, past } };
}

export async function run(scenario: Scenario, setup: Setup): Promise<Result> {
  const program = programOf(scenario.program);
  const { now, tools: prepared } = await prepare(scenario, setup);
  const { site } = now;
  const direct = httpOf(site.direct, origin + pathOf(scenario), () => secret);
  const effects = new Effects(
    direct,
    httpOf(site.direct, `${origin}/admin`, () => secret),
  );
  const tools: Tools = {
    ...prepared,
    sized: (small, large) => (scenario.size === 'small' ? small : large),
    write: (call, target) => effects.track(call, target),
    async given(count, value = '') {
      await putAll(
        direct,
        Object.fromEntries(Array.from({ length: count }, (_, n) => [`~/${n}`, value])),
      );
    },
    work: () => effects.work(),
    async change() {
      for (const value of ['5', '6'])
        await sleep(1_500).then(() => direct('PUT /v1/kv/c/a', value));
    },
  };

  const hasRival = scenario.rival === 'yes';
  const onSuccess = (url: string, { body }: Init) =>
    hasRival && !program.rival && /\/k\b|"(k|aw==)"/.test(`${url} ${body}`) && effects.compete();
  const play = async () => {
    if (hasRival && program.rival) {
      const options = { token: secret, tenant: tenantOf(scenario) };
      const db = setup.worker.newLibrary().connect({ fetch: site.direct }, options);
      await new Promise<void>((holds, fails) =>
        program.rival?.(db, () => Promise.all([holds(), sleep(3_000)])).catch(fails),
      );
    }
    now.gateway = new Gateway(scenario, { ...setup, onSuccess });
    const end = await endOf(program.run(tools));
    const steps = [...now.gateway.steps];
    // Delayed requests arrive, and the rival finishes.
    await sleep(4_000);
    return { ...end, steps, ...(await effects.inspect(scenario.program.startsWith('admin'))) };
  };

  let uncaught: string | undefined;
  const onUncaught = (error: unknown) => {
    uncaught ??= `an uncaught error: ${error}`;
  };
  process.on('unhandledRejection', onUncaught);
  try {
    const result = await site.world.settle(play());
    return { ...result, violation: result.violation ?? uncaught };
  } finally {
    process.off('unhandledRejection', onUncaught);
    site.end('ROLLBACK');
  }
}
