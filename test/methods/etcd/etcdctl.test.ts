/**
 * Runs the same etcdctl commands against a real etcd and against Quorate through the bridge. Their
 * output and exit status must be equal (docs/etcd/etcd-clients.md). Debian: etcd-server, etcd-client.
 *
 *   COMMAND_GROUPS  put,get  only these groups of commands (default: all). etcdctl would warn about a
 *                   variable whose name begins with ETCDCTL_.
 */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { startBridge } from '../../support/bridge.ts';
import { type EtcdOptions, withEtcd } from '../../support/etcd.ts';
import { withServer } from '../../support/server.ts';
import { type CommandOutput, isEtcdctlMissing, run, tlsFiles } from './etcdctl/run.ts';

const isMissing = isEtcdctlMissing();
/** Some commands run until a signal or a timeout. */
const groupMs = 600_000;

const selectedGroups = process.env.COMMAND_GROUPS?.split(',');

interface Group {
  readonly name: string;
  readonly commands: readonly string[];
}

function groups(file: string): Group[] {
  const text = readFileSync(`test/methods/etcd/etcdctl/${file}`, 'utf8');
  return text
    .split(/^## /m)
    .slice(1)
    .map((part) => {
      const [name = '', ...lines] = part.split('\n');
      return { name, commands: lines.filter((line) => line !== '' && !line.startsWith('#')) };
    })
    .filter(({ name }) => selectedGroups?.includes(name) ?? true);
}

const hostOf = (url: string) => url.replace(/^https?:\/\//, '');

async function runAll(
  commands: readonly string[],
  endpoints: readonly string[],
): Promise<CommandOutput[]> {
  const files = mkdtempSync(join(tmpdir(), 'quorate-etcdctl-'));
  const outputs: CommandOutput[] = [];
  try {
    for (const command of commands) outputs.push(await run(command, endpoints, files));
  } finally {
    rmSync(files, { recursive: true, force: true });
  }
  return outputs;
}

/** etcd 3.4 refuses some maintenance calls without a gRPC code. etcd 3.7 and Quorate send one. */
function asInEtcd37(outputs: CommandOutput[]): CommandOutput[] {
  const old = 'rpc error: code = Unknown desc = auth: permission denied';
  const text = JSON.stringify(outputs)
    .replaceAll(
      `\\"${old}`,
      '\\"rpc error: code = PermissionDenied desc = etcdserver: permission denied',
    )
    .replaceAll(old, 'etcdserver: permission denied');
  return JSON.parse(text);
}

function runAgainstEtcd(
  commands: readonly string[],
  options: EtcdOptions,
): Promise<CommandOutput[]> {
  return withEtcd((_, { urls, tlsUrl }) => {
    const endpoints = tlsUrl === '' ? urls : [tlsUrl];
    return runAll(commands, endpoints.map(hostOf));
  }, options).then(asInEtcd37);
}

function runAgainstQuorate(
  commands: readonly string[],
  bridgeArgs: readonly string[],
): Promise<CommandOutput[]> {
  return withServer({ members: 3 }, async ({ url }) => {
    const bridge = await startBridge(url, bridgeArgs);
    try {
      return await runAll(commands, [bridge.address]);
    } finally {
      await bridge.stop();
    }
  });
}

const tlsArgs = [
  ...['--cert', tlsFiles.cert, '--key', tlsFiles.key],
  ...['--trusted-ca', tlsFiles.authority, '--client-cert-auth'],
];

const certificateRefusals: readonly (readonly [flags: string, reason: string])[] = [
  ['mallory.pem --key $CERTS/mallory.key', 'UNABLE_TO_GET_ISSUER_CERT_LOCALLY'],
  ['expired.pem --key $CERTS/expired.key', 'CERT_HAS_EXPIRED'],
  ['authority.pem', 'no certificate was presented'],
];

/** etcd ends the handshake of a client that it rejects, so etcdctl times out. Quorate gives the reason. */
function withCertificateRefusal(output: CommandOutput): CommandOutput {
  const refusal = certificateRefusals.find(([flags]) => output.command.includes(`${flags} get a`));
  if (!refusal || output.out !== 'Error: context deadline exceeded\n') return output;
  const status = 'rpc error: code = PermissionDenied desc = quorate bridge';
  return { ...output, out: `Error: ${status}: client certificate rejected: ${refusal[1]}\n` };
}

describe.skipIf(isMissing)('etcdctl prints the same for etcd and Quorate:', () => {
  it.each(groups('commands.txt'))(
    '$name',
    async ({ commands }) => {
      const [theirs, ours] = await Promise.all([
        runAgainstEtcd(commands, {}),
        runAgainstQuorate(commands, []),
      ]);
      expect(ours).toEqual(theirs);
    },
    groupMs,
  );

  it.each(groups('cluster.txt'))(
    'three members: $name',
    async ({ commands }) => {
      const [theirs, ours] = await Promise.all([
        runAgainstEtcd(commands, { members: 3 }),
        runAgainstQuorate(commands, []),
      ]);
      expect(ours).toEqual(theirs);
    },
    groupMs,
  );

  it.each(groups('tls.txt'))(
    '$name',
    async ({ commands }) => {
      const [theirs, ours] = await Promise.all([
        runAgainstEtcd(commands, { tls: tlsFiles }),
        runAgainstQuorate(commands, tlsArgs),
      ]);
      expect(ours).toEqual(theirs.map(withCertificateRefusal));
    },
    groupMs,
  );
});
