/** A real Prometheus scrapes three real nodes, and runs every query of the alert rules and the dashboard. */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import type { Node as Peer } from '../../../self-hosted/node/serving/cluster-file.ts';
import { objectIdOf } from '../../../self-hosted/node/serving/database-files.ts';
import { folderOf } from '../../../src/backup/saved.ts';
import { certPath } from '../../support/cert-path.ts';
import { freePort } from '../../support/free-port.ts';
import {
  alerts,
  hasPrometheus,
  monitoringFile,
  readMonitoringFile,
} from '../../support/monitoring.ts';
import { optionsForNodes } from '../../support/nodes.ts';
import { Program } from '../../support/program.ts';
import { readMetrics } from '../../support/prometheus.ts';

const token = 'secret';
const until = <T>(check: () => T | Promise<T>) =>
  vi.waitFor(check, { timeout: 120_000, interval: 250 });

interface Node {
  readonly program: Program;
  readonly url: string;
  readonly metricsUrl: string;
}

function startNodes(directory: string, peers: readonly Peer[], variables = {}): Promise<Node[]> {
  const list = peers.map(({ name, url }) => `${name}=${url}`).join();
  const env = { API_TOKEN: token, ...variables };
  const started = peers.map(async ({ name }) => {
    const args = [
      ...['--name', name, '--initial-cluster', list, '--data-dir', join(directory, name)],
      ...['--listen-client-urls', 'https://127.0.0.1:0'],
      ...['--cert-file', join(directory, 'server.pem'), '--key-file', certPath('server.key')],
      ...['--listen-client-http-urls', 'http://127.0.0.1:0'],
      ...['--listen-metrics-urls', 'http://127.0.0.1:0'],
    ];
    const program = Program.start('scripts/serve.ts', { args, env });
    onTestFinished(async () => void (await program.stop('SIGTERM')));
    const metricsUrl = await program.waitForOutput(/health checks are at (\S+)\n/);
    return {
      program,
      metricsUrl,
      url: await program.waitForOutput(/The HTTP-only port is (\S+)\n/),
    };
  });
  return Promise.all(started);
}

const send = async ({ url }: Node, method: string, path: string, body: object = {}) => {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  const response = await fetch(url + path, { method, headers, body: JSON.stringify(body) });
  return { ok: response.ok, text: await response.text() };
};

const succeed = (...request: Parameters<typeof send>) =>
  until(async () => {
    const { ok, text } = await send(...request);
    expect(ok, text).toBe(true);
    return JSON.parse(text);
  });

const createTenant = (node: Node, name: string, settings = {}) =>
  until(async () => {
    const tenant = await succeed(node, 'PUT', `/admin/tenants/${name}`, settings);
    expect(tenant.state).toBe('active');
    return tenant;
  });

const pair = { key: 'YQ==', value: 'Yg==' };

interface Result {
  readonly metric: Readonly<Record<string, string>>;
  readonly value: readonly [time: number, value: string];
}

/** Uses the shipped configuration, with other targets and a shorter interval. */
async function startPrometheus(directory: string, nodes: readonly Node[]) {
  const config = readMonitoringFile('prometheus.yml');
  config.global = { scrape_interval: '2s', evaluation_interval: '2s' };
  config.scrape_configs[0].static_configs[0].targets = nodes.map(
    ({ metricsUrl }) => new URL(metricsUrl).host,
  );
  writeFileSync(join(directory, 'prometheus.yml'), JSON.stringify(config));
  copyFileSync(monitoringFile('alerts.yml'), join(directory, 'alerts.yml'));
  const address = `127.0.0.1:${await freePort()}`;
  const args = ['--config.file=prometheus.yml', '--storage.tsdb.path=data'];
  const child = spawn('prometheus', [...args, `--web.listen-address=${address}`], {
    cwd: directory,
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  const closed = once(child, 'close');
  onTestFinished(async () => {
    child.kill('SIGKILL');
    await closed;
  });
  let log = '';
  child.stderr.on('data', (chunk) => {
    log += String(chunk);
  });
  await until(() => expect(log).toContain('Server is ready to receive web requests'));
  return async (path: string, parameters: Record<string, string> = {}) => {
    const url = `http://${address}/api/v1/${path}?${new URLSearchParams(parameters)}`;
    const response = await fetch(url);
    const text = await response.text();
    expect(response.status, text).toBe(200);
    return JSON.parse(text).data;
  };
}

/** workerd closes a member's database when the member hibernates. */
function awakeMembers(nodes: readonly Node[], id: string): number {
  const files = nodes.flatMap(({ program: { pid } }) => {
    const children = readdirSync('/proc').filter((one) =>
      new RegExp(`^PPid:\\s+${pid}$`, 'm').test(
        orEmpty(() => readFileSync(`/proc/${one}/status`, 'utf8')),
      ),
    );
    return children.flatMap((child) =>
      readdirSync(`/proc/${child}/fd`).map((fd) =>
        orEmpty(() => readlinkSync(`/proc/${child}/fd/${fd}`)),
      ),
    );
  });
  const databases = [1, 2, 3].map((slot) => `${objectIdOf(`${id}/${slot}`)}.sqlite`);
  return databases.filter((name) => files.some((file) => file.endsWith(name))).length;
}

function orEmpty(read: () => string): string {
  try {
    return read();
  } catch {
    return '';
  }
}

function dashboardQueries(): string[] {
  const { panels, templating } = readMonitoringFile('dashboard.json') as {
    panels: { targets: { expr: string }[] }[];
    templating: { list: { type: string; query: string }[] };
  };
  const ofVariables = templating.list
    .filter(({ type }) => type === 'query')
    .map(({ query }) => query.replace(/^label_values\((.*), (\w+)\)$/, 'count by ($2) ($1)'));
  return [...ofVariables, ...panels.flatMap(({ targets }) => targets.map(({ expr }) => expr))].map(
    (query) =>
      query
        .replaceAll('$job', 'quorate')
        .replaceAll('$tenant', '.*')
        .replaceAll('$__rate_interval', '5m'),
  );
}

describe.skipIf(!hasPrometheus)('Prometheus', () => {
  it('monitors a cluster of three nodes', { timeout: 600_000 }, async () => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-monitoring-'));
    onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
    copyFileSync(certPath('server.pem'), join(directory, 'server.pem'));
    const peers = (await optionsForNodes())[0]?.nodes ?? [];
    const founders = await startNodes(directory, peers);
    const founder = founders[0] as Node;
    const { id } = await createTenant(founder, 'acme');
    const small = await createTenant(founder, 'small', { quota_bytes: 1_048_576, history: 'all' });
    await Promise.all(founders.map(({ program }) => program.stop('SIGTERM')));

    // After the restart, all tenants are hibernating and the first round of backups is due.
    const backups = join(directory, 'backups');
    mkdirSync(backups);
    // A file in place of this tenant's directory makes its backups fail.
    writeFileSync(join(backups, folderOf(small)), '');
    const nodes = await startNodes(directory, peers, { BACKUP_EVERY: '1d', BACKUP_TO: backups });
    const [a, b, c] = nodes as [Node, Node, Node];
    const api = await startPrometheus(directory, nodes);
    const since = Date.now() / 1_000;

    const query = async (text: string): Promise<Result[]> =>
      (await api('query', { query: text })).result;
    const labelsOf = async (text: string, label: string) =>
      (await query(text)).map(({ metric }) => metric[label]).sort();
    /** Waits for a scrape of every node from now on. */
    const scraped = async (text: string) => {
      const now = Date.now() / 1_000;
      const fresh = `count(up == 1 and timestamp(up) > ${now}) == 3`;
      return until(async () => {
        const [result] = await query(`(${text}) and on () (${fresh})`);
        expect(result, text).toBeDefined();
        return Number(result?.value[1]);
      });
    };
    const untilAlertMatches = (name: string) =>
      until(async () => expect(await query(alerts.get(name) ?? ''), name).not.toEqual([]));

    // Each tenant is listed once, and has one member on each node.
    const tenants = ['acme', 'default', 'small'];
    await until(async () => {
      expect(await labelsOf('quorate_tenant_info', 'tenant')).toEqual(tenants);
    });
    await until(async () => {
      for (const name of tenants) await succeed(a, 'POST', `/t/${name}/v3/kv/put`, pair);
      const sizes = 'count by (tenant, instance) (quorate_member_size_bytes{tenant!="_system"})';
      expect(await labelsOf(`${sizes} == 1`, 'tenant')).toEqual(
        tenants.flatMap((name) => [name, name, name]),
      );
    });

    // A write counts once, whichever node receives it. Only a retry can add to the count.
    const writes = 'sum(quorate_tenant_writes_total{tenant="acme"})';
    const requests = 'sum(quorate_tenant_requests_total{tenant="acme"})';
    const puts = 'sum(grpc_server_handled_total{grpc_method="Put", grpc_code="OK"})';
    const before = await Promise.all([writes, requests, puts].map(scraped));
    for (let n = 0; n < 30; n++)
      await succeed(nodes[n % 3] as Node, 'POST', '/t/acme/v3/kv/put', pair);
    const after = await Promise.all([writes, requests, puts].map(scraped));
    for (const [at, count] of after.entries()) {
      expect(count - (before[at] ?? 0)).toBeGreaterThanOrEqual(30);
      expect(count - (before[at] ?? 0)).toBeLessThan(60);
    }
    await until(async () => {
      await succeed(a, 'POST', '/t/acme/v3/kv/put', pair);
      expect(awakeMembers(nodes, id)).toBeGreaterThan(0);
    });
    const awake = await scraped(writes);

    // Backups, a full tenant and an expired certificate.
    const age = await scraped('time() - quorate_backup_last_timestamp_seconds{tenant="acme"}');
    expect(Math.abs(age)).toBeLessThan(3_600);
    await untilAlertMatches('QuorateBackupsFailing');
    await until(async () => {
      const large = { key: 'YQ==', value: 'QUJD'.repeat(20_000) };
      const put = () => send(b, 'POST', '/t/small/v3/kv/put', large);
      let response = await put();
      for (let n = 0; n < 100 && response.ok; n++) response = await put();
      expect(response.text).toContain('space exceeded');
    });
    await untilAlertMatches('QuorateTenantAlarm');
    await untilAlertMatches('QuorateTenantNearlyFull');
    await until(async () => {
      // An idle leader would not repeat a report that the registry has missed.
      await succeed(b, 'POST', '/t/small/v3/kv/range', { key: 'Yg==' });
      const attention = alerts.get('QuorateTenantNeedsAttention') ?? '';
      expect(await labelsOf(attention, 'reason')).toContain('full');
    });
    expect(await query(alerts.get('QuorateCertificateExpiring') ?? '')).toEqual([]);
    copyFileSync(certPath('expired.pem'), join(directory, 'server.pem'));
    await untilAlertMatches('QuorateCertificateExpired');

    // The manual lists exactly the metrics that are new in this view.
    const exposed = await until(async () => {
      const page = (query: string) => fetch(`${a.metricsUrl}/metrics?${query}`);
      const names = async (query: string) => [
        ...readMetrics(await (await page(query)).text()).keys(),
      ];
      const ofRouter = await names('place=none');
      const added = (await names('place=node')).filter((name) => !ofRouter.includes(name));
      expect(added).toContain('quorate_tenant_info');
      return added;
    });
    const manual = readFileSync(
      join(import.meta.dirname, '..', '..', '..', 'docs', 'reference', 'metrics.md'),
      'utf8',
    );
    const section = manual.split('\n## Nodes\n')[1]?.split('\n## ')[0] ?? '';
    expect(new Set(section.match(/\b(?:quorate|process)_\w+/g))).toEqual(new Set(exposed));

    // Members hibernate although Prometheus keeps scraping, and their counters stay.
    await until(() => expect(awakeMembers(nodes, id)).toBe(0));
    expect(await scraped(writes)).toBeGreaterThanOrEqual(awake);
    await succeed(a, 'POST', '/t/acme/v3/kv/put', pair);
    expect(await scraped(writes)).toBeGreaterThan(awake);
    expect(await query('resets(quorate_tenant_writes_total[1h]) > 0')).toEqual([]);

    // The next node takes over the list of tenants.
    await a.program.stop('SIGKILL');
    await untilAlertMatches('QuorateScrapeFailing');
    await until(async () => {
      expect(await labelsOf(alerts.get('QuorateNodeUnreachable') ?? '', 'peer')).toEqual(['a']);
      expect(await labelsOf('quorate_tenant_info', 'instance')).toEqual(
        tenants.map(() => new URL(b.metricsUrl).host),
      );
    });
    await c.program.stop('SIGKILL');
    await until(async () => {
      expect((await send(b, 'POST', '/t/acme/v3/kv/put', pair)).ok).toBe(false);
    });
    await untilAlertMatches('QuorateNoQuorum');

    // Every query has had a result, if the alerts' thresholds and the test for missing targets are left out.
    const unconditional = [...alerts.values()].map((expr) =>
      expr.replace(/ [<>=]=? [\d.]+$|absent/, ''),
    );
    for (const text of [...unconditional, ...dashboardQueries()])
      await until(async () => {
        const range = { start: String(since), end: String(Date.now() / 1_000), step: '0.5' };
        const { result } = await api('query_range', { query: text, ...range });
        expect(result, text).not.toEqual([]);
      });
    await until(async () => {
      const { groups } = await api('rules');
      const rules: { health: string }[] = groups.flatMap(({ rules }: { rules: [] }) => rules);
      expect(rules.map(({ health }) => health)).toEqual([...alerts].map(() => 'ok'));
      expect(JSON.stringify(groups)).not.toContain('error expanding template');
    });
  });
});
