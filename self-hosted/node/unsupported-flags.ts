/** The flags of etcd 3.4 to 3.7 that `quorate serve` refuses, and whether each is safe to drop. */

/** Flags that tune or observe something that Quorate does not have. */
const withoutEffect = [
  'backend-bbolt-freelist-type',
  'bcrypt-cost',
  'bootstrap-defrag-threshold-megabytes',
  'compact-hash-check-enabled',
  'compact-hash-check-time',
  'corrupt-check-time',
  'debug',
  'compaction-batch-limit',
  'compaction-sleep-interval',
  'downgrade-check-time',
  'discovery-fallback',
  'enable-log-rotation',
  'log-output',
  'log-package-levels',

  'log-rotation-config-json',
  'max-concurrent-streams',
  'memory-mlock',
  'next-cluster-version-compatible',
  'proxy-dial-timeout',
  'proxy-failure-wait',
  'proxy-read-timeout',
  'proxy-refresh-interval',

  'proxy-write-timeout',
  'raft-read-timeout',
  'raft-write-timeout',
  'self-signed-cert-validity',
  'snapshot-catchup-entries',
  'snapshot-catch-up-entries',
  'socket-options',
  'socket-reuse-address',
  'socket-reuse-port',
  'stop-grpc-service-on-defrag',
  'txn-mode-write-with-shared-buffer',
  'unsafe-no-fsync',
  'v2-deprecation',
  'warning-apply-duration',
  'warning-unary-request-duration',
];

type Risk = readonly [flags: RegExp, consequence: string, harmlessValue?: RegExp];

/** Without these flags, the server would be less secure than its operator has asked for. */
const securityRisks: readonly Risk[] = [
  [
    /^(peer-)?auto-tls$/,
    'connections would not be encrypted. Create a certificate and pass it with --cert-file or --peer-cert-file.',
  ],
  [
    /^(client|peer)-crl-file$/,
    'revoked certificates would be accepted. Switch to a new CA before you drop it.',
  ],
  [
    /^(client|peer)-cert-allowed-(cn|hostname)$/,
    'every certificate that the trusted CA has signed would be accepted. Use a CA that signs only the allowed ones.',
  ],
  [
    /^(peer-)?ca-file$/,
    'certificates would not be checked. Use --trusted-ca-file or --peer-trusted-ca-file instead.',
  ],
  [
    /^(peer-)?client-(cert|key)-file$/,
    'a node would present its server certificate to other nodes. Check that this certificate also allows client authentication.',
  ],
  [
    /^peer-skip-client-san-verification$/,
    'Quorate verifies peer certificates differently. Check that each one names the host in its node’s peer URL.',
  ],
  [/^tls-max-version$/, 'clients could also connect with TLS 1.3.', /^TLS1\.3$/],
  [
    /^host-whitelist$/,
    'requests for any host name would be served. Use TLS or set QUORATE_API_TOKEN instead.',
    /^\*$/,
  ],
  [
    /^cors$/,
    'pages from those origins would need a token. List them in QUORATE_CORS_ORIGINS instead.',
    /^\*$/,
  ],
  [
    /^enable-grpc-gateway$/,
    'Quorate always serves the JSON gateway, with the same authentication as gRPC.',
    /^(true|t|1|)$/i,
  ],
  [
    /^auth-token(-ttl)?$/,
    'Quorate issues its own tokens, which are valid for one hour, and rejects JWTs that were signed for etcd.',
    /^simple$/,
  ],
];

const risks: readonly Risk[] = [
  ...securityRisks,
  [
    /^force-new-cluster$/,
    'the node would wait for its old cluster. To rebuild the cluster, pass --force-new-cluster as a flag.',
  ],
  [/^discovery(-.+)?$/, 'the nodes would not find each other. List them in --initial-cluster.'],
  [/^proxy$/, 'this process would store data. Run `quorate bridge` as a proxy instead.', /^off$/],
  [/^max-txn-ops$/, 'Quorate’s limit is always 128 operations per transaction.', /^128$/],
  [/^max-learners$/, 'Quorate allows one learner at a time.', /^1$/],
  [/^enable-v2v3$/, 'Quorate does not serve the v2 API.'],
  [/^enable-lease-checkpoint(-persist)?$/, 'a leader election restarts the TTL of every lease.'],
  [
    /^(enable-distributed-tracing|distributed-tracing-.+)$/,
    'no traces would be sent. Set QUORATE_OTEL_EXPORTER_OTLP_ENDPOINT instead.',
  ],
];

export interface Verdict {
  readonly isSafeToDrop: boolean;
  /** Dropping it would weaken security. */
  readonly protects?: boolean;
  /** A sentence or two for the operator. */
  readonly advice: string;
}

/**
 * `name` has no leading dashes, and `value` is empty for a bare flag. Returns null if etcd has no
 * such flag.
 */
export function verdictOn(name: string, value: string): Verdict | null {
  const stable = name.replace(/^experimental-/, '');
  const safe = { isSafeToDrop: true, advice: 'It is safe to drop.' };
  if (withoutEffect.includes(stable)) return safe;
  const risk = risks.find(([flags]) => flags.test(stable));
  if (risk === undefined) return null;
  const [, consequence, harmlessValue = /^(false|f|0)$/i] = risk;
  if (harmlessValue.test(value)) return safe;
  const advice = `It is not safe to drop without a review: ${consequence}`;
  return { isSafeToDrop: false, protects: securityRisks.includes(risk), advice };
}

const tlsFlags =
  /^((peer-)?(cert-file|key-file|trusted-ca-file|client-cert-auth)|client-cert-tenant|tls-min-version|cipher-suites)$/;

/** Whether a supported flag with this value protects a server that has these `flags`. A standalone server has no peers. */
export function isProtection(name: string, value: unknown, flags: { initialCluster?: unknown }) {
  const isOff = /^(|0|f|false|TLS1\.2)$/i.test(String(value ?? ''));
  const applies = !name.startsWith('peer-') || flags.initialCluster !== undefined;
  return tlsFlags.test(name) && !isOff && applies;
}

/** Rewrites commander's message about an unknown option. `args`: the command line. */
export function explainUnknownFlag(message: string, args: readonly string[]): string {
  const [, arg, name, inline] =
    /^error: unknown option '(--?([\w-]+)(?:=(.*))?)'/.exec(message) ?? [];
  if (arg === undefined || name === undefined) return message;
  const next = args[args.indexOf(arg) + 1] ?? '';
  const verdict = verdictOn(name, inline ?? (next.startsWith('-') ? '' : next));
  if (verdict) return `error: Quorate does not support etcd’s flag --${name}. ${verdict.advice}`;
  if (message.includes('Did you mean')) return message;
  if (!arg.startsWith('--')) return `${message}. Flags start with two dashes.`;
  return `${message}. It is not a flag of etcd 3.4 to 3.7 either, so Quorate cannot tell whether it is safe to drop.`;
}
