/** Commands and code that connect to a tenant. They refer to the token by a variable, never by value. */

export interface Target {
  /** The deployment's URL. */
  readonly root: string;
  /** The URL of the tenant's API. */
  readonly base: string;
  readonly tenant: string;
  readonly needsToken: boolean;
  readonly isReadOnly: boolean;
  /** A key that the token may access. */
  readonly key: string;
}

/** The bridge's default address. It works for every deployment, including those without gRPC. */
const bridgeAddress = '127.0.0.1:2389';

export function snippetsFor({ root, base, tenant, needsToken, isReadOnly, key }: Target) {
  const inUrl = encodeURIComponent(key)
    .replaceAll('%2F', '/')
    .replace(/[!'()*]/g, (char) => `%${char.charCodeAt(0).toString(16)}`);
  const inShell = /^[\w/.:-]+$/.test(key) ? key : `'${key.replaceAll("'", `'\\''`)}'`;
  const inCode = `'${JSON.stringify(key).slice(1, -1).replaceAll("'", "\\'")}'`;
  const write = (line: string) => (isReadOnly ? [] : [line]);
  const header = needsToken ? ' \\\n  -H "authorization: Bearer $TOKEN"' : '';
  const options = needsToken ? ', { token: process.env.TOKEN }' : '';
  const bridge = (why: string) => [
    '# Start a bridge that serves gRPC for this tenant',
    ...(needsToken ? [`# TOKEN needs the scope admin${why}`] : []),
    `${needsToken ? 'QUORATE_TOKEN=$TOKEN ' : ''}quorate bridge \\`,
    `  --target ${root} --tenant ${tenant}`,
    '',
    '# Then, in another terminal',
  ];
  return {
    curl: [
      ...write(`curl -X PUT ${base}/v1/kv/${inUrl} -d hello${header}`),
      `curl ${base}/v1/kv/${inUrl}${header}`,
    ].join('\n'),
    TypeScript: [
      "import { connect } from 'quorate-client';",
      '',
      `const db = connect('${base}'${options});`,
      ...write(`await db.put(${inCode}, 'hello');`),
      `console.log((await db.get(${inCode}))?.text());`,
    ].join('\n'),
    Worker: [
      '// wrangler.toml: services = [{ binding = "QUORATE", service = "quorate" }]',
      '// If Quorate is not in your Cloudflare account, pass its URL instead of env.QUORATE.',
      ...(needsToken ? ['// Store TOKEN as a secret of your Worker.'] : []),
      "import { connect } from 'quorate-client';",
      "import { kvNamespace } from 'quorate-client/kv';",
      '',
      'export default {',
      '  async fetch(request, env) {',
      `    const db = connect(env.QUORATE, { tenant: '${tenant}'${needsToken ? ', token: env.TOKEN' : ''} });`,
      "    const kv = kvNamespace(db); // Workers KV's interface",
      ...write(`    await kv.put(${inCode}, 'hello');`),
      `    return new Response(await kv.get(${inCode}));`,
      '  },',
      '};',
    ].join('\n'),
    etcdctl: [
      ...bridge(' for compaction and other maintenance commands'),
      ...write(`etcdctl --endpoints ${bridgeAddress} put ${inShell} hello`),
      `etcdctl --endpoints ${bridgeAddress} get ${inShell}`,
    ].join('\n'),
    'kube-apiserver': [
      ...bridge(', because the API server compacts the history'),
      `kube-apiserver --etcd-servers=http://${bridgeAddress}  # plus your other flags`,
    ].join('\n'),
  };
}
