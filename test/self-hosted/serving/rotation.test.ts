// @module-tag long
/** Runs the renewal of certificates on simulated nodes, in virtual time. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { Certificates } from '../../../cli/system/certificates.ts';
import { tlsPolicyOf } from '../../../cli/system/tls-policy.ts';
import { Rotation } from '../../../self-hosted/node/serving/rotation.ts';
import { sleep } from '../../../src/common/runtime/clock.ts';
import { type Issued, issue } from '../../support/x509.ts';

const issuers = new Map<string, string>();
function filesOf(authority: Issued, endYear: number): Certificates {
  const { cert: chain, key } = issue('node', authority, [], endYear);
  issuers.set(chain, authority.cert);
  return { chain, key, source: '', authorities: [authority.cert], policy: tlsPolicyOf({}) };
}

const oldCa = issue('old');
const expiryMs = Date.UTC(2030);
const old = filesOf(oldCa, 2030);
const [sameCa, newCa] = [filesOf(oldCa, 2040), filesOf(issue('new'), 2040)];

const accepts = ({ authorities }: Certificates, { chain }: Certificates) =>
  authorities.includes(issuers.get(chain) ?? '') && (chain !== old.chain || Date.now() < expiryMs);

class SimulatedNode {
  files = old;
  tls = old;
  isUp = true;
  restarts = 0;
  rotation: Rotation | undefined;
  readonly lines: string[] = [];

  connectsWith(tls: Certificates): boolean {
    return this.isUp && accepts(this.tls, tls) && accepts(tls, this.tls);
  }
}

/** With `port` set to `client`, the files belong to the HTTP-only port, and the peers always connect. */
function startCluster(size: number, port: 'peer' | 'client' = 'peer') {
  const tlsOf = ({ files }: SimulatedNode) => ({ peer: sameCa, client: null, [port]: files });
  let seed = size;
  const delay = (ms: number) => {
    seed = (seed * 48_271) % 0x7fffffff;
    return sleep(ms / 2 + (seed % ms));
  };
  const nodes = Array.from({ length: size }, () => new SimulatedNode());
  const start = async (node: SimulatedNode) => {
    const others = nodes.filter((other) => other !== node);
    const probe = async (other: SimulatedNode, tls: Certificates) => {
      await delay(100);
      const state = other.connectsWith(tls) ? { ...other.rotation?.state } : null;
      await delay(100);
      return [String(nodes.indexOf(other)), state] as const;
    };
    const rotation = new Rotation(tlsOf(node), {
      probe: async (tls) =>
        new Map(await Promise.all(others.map((other) => probe(other, tls as Certificates)))),
      risk: async () => cluster.risk,
      log: (line) => node.lines.push(line),
      async restart({ peer }) {
        await delay(100);
        node.isUp = false;
        const up = nodes.filter(({ isUp }) => isUp);
        const connected = up.map(({ tls }) => up.filter((other) => other.connectsWith(tls)).length);
        cluster.fewestConnected = Math.min(cluster.fewestConnected, up.length, ...connected);
        await delay(2_000);
        Object.assign(node, { isUp: true, tls: peer, restarts: node.restarts + 1 });
      },
    });
    Object.assign(node, { rotation, isUp: true, tls: tlsOf(node).peer });
    for (; node.isUp; await delay(500)) await rotation.advance(tlsOf(node));
  };
  const cluster = {
    nodes,
    first: nodes[0] as SimulatedNode,
    rest: nodes.slice(1),
    start,
    risk: null as string | null,
    fewestConnected: size,
  };
  for (const node of nodes) void start(node);
  return cluster;
}

const run = (minutes: number) => vi.advanceTimersByTimeAsync(minutes * 60_000);

async function renew(nodes: readonly SimulatedNode[], files: Certificates) {
  for (const node of nodes) node.files = files;
  await run(3);
}

function expectLoaded(nodes: readonly SimulatedNode[], files: Certificates) {
  for (const { tls, restarts } of nodes) {
    expect(tls).toEqual(files);
    expect(restarts).toBeLessThanOrEqual(files === newCa ? 3 : 1);
  }
}

beforeEach(() => {
  vi.useFakeTimers({ now: Date.UTC(2029) });
});
afterEach(() => void vi.useRealTimers());

const renewals = [
  ['the same CA', sameCa],
  ['a new CA', newCa],
] as const;

for (const [name, files] of renewals) {
  it.each([1, 2, 3, 4, 5])(`%i nodes restart one at a time for ${name}`, async (size) => {
    for (const nowMs of [Date.now(), expiryMs - 3_600_000]) {
      vi.setSystemTime(nowMs);
      const cluster = startCluster(size);
      await renew(cluster.nodes, files);
      expectLoaded(cluster.nodes, files);
      expect(cluster.fewestConnected).toBe(size - 1);
    }
  });

  it(`nodes that get files from ${name} at different times stay connected`, async () => {
    const cluster = startCluster(3);
    for (const node of cluster.nodes) await renew([node], files);
    expectLoaded(cluster.nodes, files);
    expect(cluster.fewestConnected).toBe(2);
  });

  it.each([2, 3, 5])(`%i nodes finish when one returns with files from ${name}`, async (size) => {
    const { nodes, first, rest, start } = startCluster(size);
    first.isUp = false;
    await renew(nodes, files);
    if (size > 2) expectLoaded(rest, old);
    expect(rest[0]?.lines[0]).toBe('Certificate renewal is waiting: no response from 0');
    void start(first);
    await run(3);
    expectLoaded(nodes, files);
  });

  it.each(['a node is down', 'a tenant is at risk'])(
    `files from ${name} wait for the last day if %s`,
    async (why) => {
      const cluster = startCluster(3);
      cluster.risk = why;
      cluster.first.isUp = why !== 'a node is down';
      await renew(cluster.nodes, files);
      expectLoaded(cluster.nodes, old);
      vi.setSystemTime(expiryMs - 23 * 3_600_000);
      await run(5);
      for (const { tls } of cluster.rest) expect(tls.chain).toBe(files.chain);
      expect(cluster.fewestConnected).toBe(cluster.first.isUp ? 2 : 1);
    },
  );

  it(`files from ${name} revive a cluster whose certificates have expired`, async () => {
    const { nodes } = startCluster(3);
    vi.setSystemTime(expiryMs + 1);
    await renew(nodes, files);
    expectLoaded(nodes, files);
  });
}

it('a node that never gets the new CA holds back the others only until just before the expiry', async () => {
  vi.setSystemTime(expiryMs - 4 * 60_000);
  const { rest } = startCluster(3);
  await renew(rest, newCa);
  for (const { tls } of rest) expect(tls.chain).toBe(old.chain);
  await run(1);
  for (const { tls } of rest) expect(tls.chain).toBe(newCa.chain);
});

it('nodes take turns even if the certificate of their HTTP-only port has expired', async () => {
  const cluster = startCluster(3, 'client');
  vi.setSystemTime(expiryMs + 1);
  await renew(cluster.nodes, sameCa);
  expect(cluster.nodes.map(({ restarts }) => restarts)).toEqual([1, 1, 1]);
  expect(cluster.fewestConnected).toBe(2);
});

it('a renewal can be reverted halfway', async () => {
  const cluster = startCluster(3);
  await renew(cluster.rest, newCa);
  await renew(cluster.rest, old);
  for (const { tls } of cluster.nodes) expect(tls).toEqual(old);
  expect(cluster.fewestConnected).toBe(2);
});
