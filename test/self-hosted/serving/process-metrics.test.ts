// @module-tag posix
import { X509Certificate } from 'node:crypto';
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import {
  type MeasuredNode,
  parsePs,
  processMetrics,
} from '../../../self-hosted/node/serving/process-metrics.ts';
import { readMetrics, sampleValue } from '../../support/prometheus.ts';
import { issue } from '../../support/x509.ts';

const fileOf = (name: string) =>
  join(import.meta.dirname, '..', '..', 'support', 'certs', `${name}.pem`);
const expiryOf = (name: string) =>
  Date.parse(new X509Certificate(readFileSync(fileOf(name))).validTo) / 1_000;

const measure = async (node: Partial<MeasuredNode> = {}) =>
  readMetrics(
    await processMetrics({
      workerdPid: process.pid,
      dataDirectory: tmpdir(),
      certificateFiles: {},
      loaded: { client: null, peer: null },
      ...node,
    }),
  );

it("measures another process consistently with Node's own measurements", async () => {
  const cpu = 'quorate_process_cpu_seconds_total';
  const [before, during, after] = [await measure(), await measure(), await measure()];
  const measured = sampleValue(during, cpu, { process: 'workerd' });
  // The kernel rounds to ticks, and ps to seconds.
  expect(measured).toBeGreaterThan(sampleValue(before, cpu, { process: 'serve' }) - 1);
  expect(measured).toBeLessThan(sampleValue(after, cpu, { process: 'serve' }) + 1);
  const memory = (process: string) =>
    sampleValue(during, 'quorate_process_resident_memory_bytes', { process });
  expect(Math.abs(Math.log2(memory('workerd') / memory('serve')))).toBeLessThan(2);
});

it('leaves out a process and a directory that do not exist', async () => {
  const read = await measure({ workerdPid: 2 ** 30, dataDirectory: join(tmpdir(), 'no', 'such') });
  expect(read.get('quorate_process_cpu_seconds_total')?.samples).toHaveLength(1);
  expect(read.has('quorate_node_disk_free_bytes')).toBe(false);
});

it('reports a renewed certificate, unless workerd still uses the old one', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-expiry-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'cert.pem');
  const peer = { chain: readFileSync(fileOf('expired'), 'utf8'), authorities: [] };
  const expiries = async () => {
    const certificateFiles = { 'cert-file': file, 'peer-cert-file': file };
    const read = await measure({ certificateFiles, loaded: { client: null, peer } });
    return read.get('quorate_certificate_expiry_timestamp_seconds')?.samples.map((s) => s.value);
  };
  expect(await expiries()).toEqual([0, 0]);
  copyFileSync(fileOf('expired'), file);
  expect(await expiries()).toEqual([expiryOf('expired'), expiryOf('expired')]);
  copyFileSync(fileOf('server'), file);
  expect(await expiries()).toEqual([expiryOf('server'), expiryOf('expired')]);
});

it('ignores a spare CA, whether it expires earlier or later', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-expiry-'));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'ca.pem');
  const all = [2021, 2040, 2045].map((year) => issue('ca', undefined, [], year));
  const authorities = all.map(({ cert }) => cert);
  writeFileSync(file, authorities.join(''));
  const read = await measure({
    certificateFiles: { 'peer-trusted-ca-file': file, 'trusted-ca-file': file },
    loaded: {
      peer: { chain: issue('node', all[1]).cert, authorities },
      client: { chain: issue('server', issue('public')).cert, authorities },
    },
  });
  const valuesMs = (name: string) =>
    read.get(`quorate_certificate_${name}_seconds`)?.samples.map(({ value }) => value * 1_000);
  const expiries = [Date.UTC(2040), Date.UTC(2045)];
  expect(valuesMs('expiry_timestamp')).toEqual(expiries);
  expect(valuesMs('lifetime')).toEqual(expiries.map((ms) => ms - Date.UTC(2020)));
});

it.each([
  ['  2048   1:02.50\n', 62.5],
  ['2048 01:00:03\n', 3_603],
  ['2048 2-00:00:01\n', 172_801],
])('parses the output of ps: %j', (output, cpuSeconds) => {
  expect(parsePs(output)).toEqual({ cpuSeconds, residentBytes: 2 ** 21 });
});
