/** When `quorate serve` announces lost nodes, in virtual time. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { OutageAlerts } from '../../self-hosted/node/serve/outage-alerts.ts';

/** The nodes are a, b, c and so on. */
class Cluster {
  /** Each has the form `sender: nodes that are down`, and a `!` if the quorum is lost. */
  readonly alerts: string[] = [];
  readonly attempts: string[] = [];
  isWebhookUp = true;
  /** A hung node makes each probe take its whole timeout. */
  probeMs = 0;
  leaving = '';
  names: string[];
  private readonly running = new Map<string, OutageAlerts>();
  private readonly directory = mkdtempSync(join(tmpdir(), 'quorate-'));
  private nowMs = 0;

  constructor(names = 'abc') {
    this.names = [...names];
    this.start(names);
    onTestFinished(() => rmSync(this.directory, { recursive: true }));
  }

  start(names: string): void {
    for (const name of names) {
      const file = join(this.directory, name);
      const alerts = new OutageAlerts(name.charCodeAt(0), file, async ({ alert, ...outage }) => {
        if (!alert) return true;
        this.attempts.push(alert.id);
        if (this.isWebhookUp)
          this.alerts.push(`${name}: ${outage.down.join('')}${outage.hasQuorum ? '' : '!'}`);
        return this.isWebhookUp;
      });
      this.running.set(name, alerts);
    }
  }

  stop(names: string): void {
    for (const name of names) this.running.delete(name);
  }

  /** Returns the alerts that are sent meanwhile. */
  async pass(seconds: number): Promise<string[]> {
    for (const endMs = this.nowMs + 1_000 * seconds; this.nowMs < endMs;) {
      const startedMs = this.nowMs + 2_000;
      this.nowMs = startedMs + this.probeMs;
      for (const [own, alerts] of this.running) {
        const peers = this.names
          .filter((name) => name !== own)
          .map((name) => ({
            name,
            number: name.charCodeAt(0),
            isLeaving: name === this.leaving,
            isThere: this.running.has(name),
          }));
        await alerts.record(peers, startedMs, this.nowMs);
      }
    }
    return this.alerts.splice(0);
  }
}

it.for([
  ['c', 0, 'a: c'],
  ['a', 0, 'b: a'],
  ['ab', 0, 'c: ab!'],
  ['ab', 2_000, 'c: ab!'],
] as const)('losing %s with probes of %i ms causes one alert and one recovery', async (row) => {
  const [lost, probeMs, alert] = row;
  const cluster = Object.assign(new Cluster(), { probeMs });
  for (const name of lost) {
    cluster.stop(name);
    await cluster.pass(2);
  }
  expect(await cluster.pass(48)).toEqual([alert]);
  expect(await cluster.pass(600)).toEqual([]);
  for (const name of lost) {
    cluster.start(name);
    await cluster.pass(name === lost.at(-1) ? 0 : 20);
  }
  expect(await cluster.pass(600)).toEqual([`${alert[0]}: `]);
});

it('a rolling restart sends nothing', async () => {
  const cluster = new Cluster();
  for (const name of 'abc') {
    cluster.stop(name);
    expect(await cluster.pass(30)).toEqual([]);
    cluster.start(name);
  }
  expect(await cluster.pass(600)).toEqual([]);
});

it('a removal sends nothing, unless it ends an outage or costs the quorum', async () => {
  const cluster = Object.assign(new Cluster('abcd'), { leaving: 'd' });
  cluster.stop('d');
  expect(await cluster.pass(600)).toEqual([]);
  cluster.stop('c');
  expect(await cluster.pass(60)).toEqual(['a: cd!']);
  cluster.names = ['a', 'b'];
  expect(await cluster.pass(600)).toEqual(['a: ']);
});

it('a sender that restarts neither repeats its alert nor forgets the recovery', async () => {
  const cluster = new Cluster();
  cluster.stop('c');
  expect(await cluster.pass(60)).toEqual(['a: c']);
  cluster.stop('a');
  expect(await cluster.pass(20)).toEqual([]);
  cluster.start('a');
  expect(await cluster.pass(600)).toEqual([]);
  cluster.start('ac');
  expect(await cluster.pass(60)).toEqual(['a: ']);
  cluster.start('a');
  expect(await cluster.pass(600)).toEqual([]);
});

it('a restart of the first node does not delay the alert', async () => {
  const cluster = new Cluster();
  cluster.stop('c');
  expect(await cluster.pass(28)).toEqual([]);
  cluster.stop('a');
  await cluster.pass(4);
  cluster.start('a');
  expect(await cluster.pass(10)).toEqual(['a: c']);
});

it('a cluster that was stopped node by node starts without an alert', async () => {
  const cluster = new Cluster();
  cluster.stop('c');
  await cluster.pass(10);
  cluster.stop('ab');
  await cluster.pass(600);
  cluster.start('a');
  await cluster.pass(20);
  cluster.start('bc');
  expect(await cluster.pass(600)).toEqual([]);
});

it('another node takes over from a sender that is removed', async () => {
  const cluster = new Cluster('abcde');
  cluster.stop('e');
  expect(await cluster.pass(60)).toEqual(['a: e']);
  cluster.stop('a');
  cluster.names.shift();
  expect(await cluster.pass(60)).toEqual(['b: e']);
  cluster.start('e');
  expect(await cluster.pass(60)).toEqual(['b: ']);
});

it('announces that the quorum is back while a node is still down', async () => {
  const cluster = new Cluster();
  cluster.stop('bc');
  expect(await cluster.pass(60)).toEqual(['a: bc!']);
  cluster.start('b');
  expect(await cluster.pass(60)).toEqual(['a: c']);
});

it('repeats an undelivered alert with the same ID, also after a restart', async () => {
  const cluster = Object.assign(new Cluster(), { isWebhookUp: false });
  cluster.stop('c');
  await cluster.pass(60);
  cluster.start('a');
  cluster.isWebhookUp = true;
  expect(await cluster.pass(60)).toEqual(['a: c']);
  expect(new Set(cluster.attempts).size).toBe(1);
});
