/** Runs a shell command that calls etcdctl against an endpoint, and normalizes its output. */

import { spawn, spawnSync } from 'node:child_process';
import { certPath } from '../../../support/cert-path.ts';
import { etcdVersion } from '../../../support/etcd.ts';

/** The files of a server that requires client certificates. */
export const tlsFiles = {
  cert: certPath('server.pem'),
  key: certPath('server.key'),
  authority: certPath('authority.pem'),
};

/** Also logs a message if etcd or etcdctl is missing. */
export function isEtcdctlMissing(): boolean {
  const isMissing = etcdVersion() === null || spawnSync('etcdctl', ['version']).status !== 0;
  if (isMissing) console.log('No etcd and etcdctl on the PATH (Debian: etcd-server, etcd-client).');
  return isMissing;
}

export interface CommandOutput {
  readonly command: string;
  readonly status: number | null;
  readonly out: string;
  readonly err: string;
}

/**
 * Shell helpers for the commands. Besides ETCDCTL_ENDPOINTS, commands can use $ENDPOINT (the same
 * value), $CERTS, and $FILES (an initially empty directory). `forms COMMAND` runs the command in
 * each of etcdctl's output formats, and replaces each % with the format's name. Protobuf output is
 * discarded, because it contains IDs. `holds FILE` waits until a background command has written to
 * the file.
 */
const prelude = `
forms() {
  for form in simple fields json table protobuf; do
    line=$(echo "$* -w $form" | sed "s/%/$form/g")
    if [ $form = protobuf ]; then eval "$line" > /dev/null; else eval "$line"; fi
    echo "$form: $?"
  done
}
holds() { until test -s "$1"; do sleep 0.1; done; }
`;

/** `endpoints` are the addresses of one cluster. */
export function run(
  command: string,
  endpoints: readonly string[],
  files: string,
): Promise<CommandOutput> {
  const env = {
    ...process.env,
    ETCDCTL_API: '3',
    ETCDCTL_ENDPOINTS: endpoints.join(),
    ENDPOINT: endpoints.join(),
    CERTS: certPath('.'),
    FILES: files,
  };
  const child = spawn('sh', ['-c', prelude + command], { env, stdio: ['ignore', 'pipe', 'pipe'] });
  const text = { out: '', err: '' };
  child.stdout.on('data', (data: Buffer) => {
    text.out += data;
  });
  child.stderr.on('data', (data: Buffer) => {
    text.err += data;
  });
  return new Promise((resolve) => {
    child.on('close', (status) => {
      const [out, err] = [text.out, text.err].map((output) => normalize(output, endpoints, files));
      resolve({ command, status, out: out as string, err: err as string });
    });
  });
}

/**
 * Masks the values that differ between any two clusters: IDs, terms, indexes, sizes, hashes,
 * addresses, times and remaining TTLs.
 */
function normalize(text: string, endpoints: readonly string[], files: string): string {
  const named = endpoints.reduce(
    (output, endpoint) => output.replaceAll(endpoint, 'ENDPOINT'),
    text,
  );
  return (
    named
      .replaceAll(files, 'FILES')
      .replaceAll(/\b3\.[4-7]\.\d+\b/g, 'VERSION')
      .replaceAll(/endpoint:\/\/client-[0-9a-f-]+\//g, 'CLIENT/')
      .replaceAll(/"(cluster_id|member_id|raft_term|ID|lease|id|leader|hash)":\d+/g, '"$1":N')
      .replaceAll(/"(dbSize|dbSizeInUse|raftTerm|raftIndex|raftAppliedIndex)":\d+/g, '"$1":N')
      .replaceAll(/"(ClusterID|MemberID|RaftTerm|Lease|ID|Leader|Hash)" : -?\d+/g, '"$1" : N')
      .replaceAll(/"(DBSize|RaftIndex|RaftAppliedIndex|TTL)" : \d+/g, '"$1" : N')
      .replaceAll(/[Tt]ook("?) (=|:) [\d.]+\S?s/g, 'took$1 $2 T')
      .replaceAll(/"took":"[^"]*"/g, '"took":T')
      .replaceAll(/"ts":("[^"]+"|[\d.]+)/g, '"ts":T')
      .replaceAll(/^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d+/gm, 'TIME')
      .replaceAll(/"(ttl)":\d+/g, '"$1":N')
      // etcd's IDs are random, and are printed without leading zeros.
      .replaceAll(/\b[0-9a-f]{12,16}\b/g, 'HEX')
      // IDs are padded to 16 columns.
      .replaceAll(/ +HEX/g, ' HEX')
      .replaceAll(/remaining\(\d+s\)/g, 'remaining(N)')
      .replaceAll(/^[|+].*$/gm, collapsePadding)
  );
}

/** Collapses the padding in a table line, because column widths depend on the contents. */
function collapsePadding(line: string): string {
  return line.replaceAll(/ +/g, ' ').replaceAll(/-+/g, '-');
}
