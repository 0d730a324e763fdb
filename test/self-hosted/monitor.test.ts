/** Tests what `quorate serve` logs about the other nodes and its certificates. */

import { X509Certificate } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { certificateProblem, Outages, upcomingExpiry } from '../../self-hosted/node/monitor.ts';

describe('node monitoring', () => {
  const outages = new Outages();
  const probe = (b: boolean, c: boolean) =>
    outages.record([
      ['b', b],
      ['c', c],
    ]);

  it('logs once when a node becomes unreachable or returns, and when the quorum is lost or restored', () => {
    expect(probe(true, true)).toEqual([]);
    expect(probe(false, true)).toEqual([]);
    expect(probe(false, true)).toEqual(['Node b is unreachable']);
    expect(probe(false, false)).toEqual([]);
    expect(probe(false, false)).toEqual([
      'Node c is unreachable',
      'Quorum lost: only 1 of 3 nodes is reachable, so writes and linearizable reads are blocked',
    ]);
    expect(probe(false, false)).toEqual([]);
    expect(probe(true, false)).toEqual([
      'Node b is reachable again',
      'Quorum restored: 2 of 3 nodes are reachable',
    ]);
    expect(probe(true, true)).toEqual(['Node c is reachable again']);
  });

  it("allows 30 seconds for a node's first response", () => {
    const starting = new Outages();
    const failed = Array.from({ length: 15 }, () => starting.record([['b', false]]));
    expect(failed.findIndex((lines) => lines.length > 0)).toBe(14);
    expect(starting.record([['b', true]])[0]).toBe('Node b is reachable again');
  });

  it('logs each new reason why a node is unreachable', () => {
    const refusing = new Outages();
    const fail = (reason: string) =>
      refusing.record([
        ['b', false, reason],
        ['c', true],
      ]);
    refusing.record([['b', true]]);
    expect(['x', 'x', 'x', 'y', 'y'].flatMap(fail)).toEqual([
      'Node b is unreachable: x',
      'Node b is unreachable: y',
    ]);
  });

  it('ignores a single failed probe', () => {
    expect([probe(false, true), probe(true, true), probe(false, true)].flat()).toEqual([]);
  });
});

it('a failed connection to a peer names the certificate that is at fault', () => {
  const chain = readFileSync(join(import.meta.dirname, '../support/certs/server.pem'), 'utf8');
  const problem = (code: string) => certificateProblem({ code, message: 'why' }, { chain });
  expect(problem('ECONNRESET')).toBeNull();
  expect(problem('CERT_HAS_EXPIRED')).toBe('its certificate was rejected: why (CERT_HAS_EXPIRED)');
  expect(problem('ERR_SSL_TLSV1_ALERT_UNKNOWN_CA')).toBe(
    "it rejects the certificate in this node's --peer-cert-file (UNKNOWN_CA)",
  );
  vi.setSystemTime(Date.parse(new X509Certificate(chain).validTo) + 1_000);
  onTestFinished(() => void vi.useRealTimers());
  expect(problem('ECONNRESET')).toContain("this node's --peer-cert-file has expired");
});

it.each([
  [365, 30],
  [10, 2],
])('a certificate for %i days counts as expiring in its last %i', (days, last) => {
  const day = 24 * 3_600_000;
  const period = { expiresMs: days * day, lifetimeMs: days * day };
  const soonMs = (days - last) * day;
  expect(upcomingExpiry(period, new Date(soonMs - 1))).toBeNull();
  expect(upcomingExpiry(period, new Date(soonMs))).toBe(new Date(period.expiresMs).toISOString());
});
