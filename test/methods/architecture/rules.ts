/**
 * The layers of src, and what each may import and use. The rules are data and pure functions, so
 * that they can be tested on sources that break them.
 */
import { settings } from '../../../src/api/settings.ts';

export interface Layer {
  /** The other directories of src that the layer may import. */
  readonly layers: readonly string[];
  /** The packages that the layer may import, by exact name or, with a trailing star, by prefix. */
  readonly packages: readonly string[];
  /** Whether the same inputs must give the same outputs, on every member and in every replay. */
  readonly deterministic: boolean;
}

const protobuf = ['@bufbuild/protobuf', '@bufbuild/protobuf/*'];
const hono = ['hono', 'hono/*', 'valibot', '@valibot/to-json-schema'];

/** The import rules that docs/contribute/architecture.md lists under "Source layout". */
export const layers: Readonly<Record<string, Layer>> = {
  raft: { layers: [], packages: [], deterministic: true },
  kv: { layers: ['api'], packages: [...protobuf, '@noble/hashes/*'], deterministic: true },
  'node-do': {
    layers: ['raft', 'kv', 'api'],
    packages: [...protobuf, 'cloudflare:*'],
    deterministic: false,
  },
  // workerd:unsafe is used only to evict an object on request, while CHAOS is set.
  router: {
    layers: ['control', 'group', 'backup', 'watch', 'api'],
    packages: [...hono, ...protobuf, '@noble/hashes/*', 'bcryptjs', 'jose', 'workerd:unsafe'],
    deterministic: false,
  },
  // The parts of `openStore`.
  store: {
    layers: ['router', 'control', 'client', 'api'],
    packages: ['cloudflare:workers', '@bufbuild/protobuf/wire'],
    deterministic: false,
  },
  // The control plane runs in Durable Objects as well as in the router, and serves no HTTP.
  control: {
    layers: ['group', 'backup', 'api'],
    packages: [...protobuf, 'valibot'],
    deterministic: false,
  },
  // The client of one Raft group.
  group: { layers: ['backup', 'watch', 'api'], packages: protobuf, deterministic: false },
  // The watches of one client, in the Worker and in the bridge.
  watch: { layers: ['api'], packages: protobuf, deterministic: false },
  bridge: {
    layers: ['api', 'etcd-file', 'serving', 'watch'],
    packages: [...protobuf, '@grpc/grpc-js', 'commander', 'prom-client', 'undici', 'ws', 'node:*'],
    deterministic: false,
  },
  // Runs local processes: workerd with its data directory, and their shutdown.
  serving: {
    layers: ['api'],
    // The second entry is an import inside workerd's generated configuration.
    packages: [
      'workerd',
      '/workerd/workerd.capnp',
      'fs-native-extensions',
      'prom-client',
      'koffi',
      'node-sqlite3-wasm',
      'node:*',
    ],
    deterministic: false,
  },
  cli: {
    layers: ['api', 'backup', 'etcd-file', 'serving', 'bridge', 'node-do', 'client', 'transfer'],
    packages: [
      ...protobuf,
      '@grpc/grpc-js',
      'bcryptjs',
      'commander',
      'undici',
      'valibot',
      'yaml',
      'node:*',
    ],
    deterministic: false,
  },
  // The snapshot file format, for the Worker and for programs.
  backup: {
    layers: ['api'],
    packages: [...protobuf, '@noble/hashes/*', 'aws4fetch'],
    deterministic: false,
  },
  // Converts between Quorate's and etcd's snapshot files, in Node.js.
  'etcd-file': {
    layers: ['backup', 'api'],
    packages: [...protobuf, 'node:*'],
    deterministic: false,
  },
  // The client library also runs in browsers, so it uses only web APIs.
  client: { layers: [], packages: [], deterministic: false },
  // Imports and exports keys, for the CLI and the console.
  transfer: { layers: ['client', 'api'], packages: ['yaml'], deterministic: false },
  // Starts a server for the tests of users' applications.
  testing: {
    layers: ['client', 'serving', 'api'],
    packages: ['/workerd/workerd.capnp', 'node:*'],
    deterministic: false,
  },
  // The web console uses the service like any other client.
  console: {
    layers: ['client', 'transfer'],
    packages: [
      'preact',
      'preact/*',
      '@preact/signals',
      'marked',
      'uplot',
      'uplot/dist/uPlot.min.css',
      'yaml',
      '@bufbuild/protobuf/wire',
    ],
    deterministic: false,
  },
  api: { layers: [], packages: [...protobuf, 'valibot'], deterministic: false },
};

/** The top-level files of src: index.ts, worker.ts and the files that they import. */
const entry: Layer = {
  layers: [
    'store.ts',
    'store',
    'kv-entrypoint.ts',
    'member-node.ts',
    'node-entrypoint.ts',
    'router',
    'control',
    'node-do',
    'api',
  ],
  packages: ['cloudflare:workers'],
  deterministic: false,
};

/** The entry point for Workers KV applications is a client of the router. */
const kvEntry: Layer = { ...entry, layers: ['client', 'transfer', 'router', 'api'] };

/** The Durable Object's entry point. None of its layers can reach the router. */
const memberEntry: Layer = { ...entry, layers: ['control', 'node-do', 'api'] };

/** Sources of time, randomness, nondeterministic order or side effects. */
const forbiddenNames: readonly RegExp[] = [
  /\bDate\b/,
  /\bMath\s*\.\s*random\b/,
  /\bcrypto\b/,
  /\bconsole\b/,
  /\b(?:set|clear)(?:Timeout|Interval)\b/,
  /\bsetImmediate\b/,
  /\bqueueMicrotask\b/,
  /\blocaleCompare\b/,
  /\btoLocale\w+\b/,
  /\bIntl\b/,
  /\bperformance\b/,
  /\bPromise\b/,
  /\basync\b/,
  /\bawait\b/,
  /\bfetch\b/,
  /\bglobalThis\b/,
  /\bprocess\b/,
  /\bcloudflare:/,
];

/** The console may import the types of the API's responses, which add nothing to its bundle, and its utilities. */
const consoleApiImports = /^import (type [^;]*\/api\/responses|[^;]*\/api\/util)\/[^;]*;/gm;

/** The code outside the Worker reads the environment of its own process. */
const workerLayers = [null, 'api', 'control', 'group', 'node-do', 'router', 'store', 'watch'];
const variables = [
  ...Object.values(settings).map(({ name }) => name),
  'NODES?|SERVING_SINCE|CLUSTER_\\w+|CLIENT_URL|DIRECTORY_ID|PEERS_HAVE_CERTIFICATES|AWS_\\w+',
].join('|');
const bindings =
  'RAFT_NODE|BACKUPS|QUORATE_OLD_KV|NOTES|DATA_FILES|SERVING_TIME|ALERTS|OTEL_COLLECTOR|BACKUP_DIRECTORY|(BACKUP_|JWT_)?NETWORK';
/** A variable in a property access, a pattern or an override, or any property of an env that is not a known binding. */
const variableUse = new RegExp(
  `(\\.|[{,]\\s*)(QUORATE_)?(${variables})\\b(?!=)(?! [a-z])|[eE]nv\\??\\.(?!(${bindings})\\b)[A-Z]\\w+`,
);

/** Returns a source file's violations. `path` is relative to src, with forward slashes. */
export function violations(path: string, source: string): string[] {
  const layerName = path.includes('/') ? (path.split('/')[0] ?? '') : null;
  const topLayer = { 'member-node.ts': memberEntry, 'kv-entrypoint.ts': kvEntry }[path] ?? entry;
  const layer = layerName === null ? topLayer : layers[layerName];
  if (layer === undefined) return [`${path}: src/${layerName} is not a layer`];
  const checked = layerName === 'console' ? source.replace(consoleApiImports, '') : source;
  const found = importsOf(checked).flatMap((specifier) => {
    const violation = importViolation(path, layerName, layer, specifier);
    return violation === null ? [] : [`${path}: ${violation}`];
  });
  if (workerLayers.includes(layerName) && path !== 'api/config.ts') {
    const use = variableUse.exec(withoutCommentsAndStrings(source));
    if (use !== null) found.push(`${path}: uses a variable (${use[0]}) instead of configOf`);
  }
  if (workerLayers.includes(layerName) && source.includes('AbortSignal.timeout('))
    found.push(`${path}: AbortSignal.timeout keeps an object awake, so use abortAfter`);
  if (layer.deterministic) {
    const code = withoutCommentsAndStrings(source);
    for (const name of forbiddenNames) {
      const match = name.exec(code);
      if (match !== null) found.push(`${path}: names ${match[0]}`);
    }
  }
  return found;
}

function importViolation(
  path: string,
  layerName: string | null,
  layer: Layer,
  specifier: string,
): string | null {
  if (!specifier.startsWith('.')) {
    const isAllowed = layer.packages.some((allowed) =>
      allowed.endsWith('*') ? specifier.startsWith(allowed.slice(0, -1)) : specifier === allowed,
    );
    return isAllowed ? null : `imports the package ${specifier}`;
  }
  const target = resolvePath(path, specifier);
  if (target === null) return `imports ${specifier}, which is outside of src`;
  const targetLayer = target.split('/')[0] ?? '';
  const isAllowed = targetLayer === layerName || layer.layers.includes(targetLayer);
  return isAllowed ? null : `imports ${target}`;
}

/** Returns at least one cycle for each set of files that import each other. Imports of types count too. */
export function importCycles(sources: ReadonlyMap<string, string>): string[] {
  const cycles: string[] = [];
  const visited = new Set<string>();
  function visit(path: string, trail: readonly string[]): void {
    if (trail.includes(path)) cycles.push([...trail.slice(trail.indexOf(path)), path].join(' > '));
    if (visited.has(path)) return;
    visited.add(path);
    for (const specifier of importsOf(sources.get(path) ?? '')) {
      const target = specifier.startsWith('.') && resolvePath(path, specifier);
      if (target) visit(target, [...trail, path]);
    }
  }
  for (const path of sources.keys()) visit(path, []);
  return cycles;
}

/** Returns null if the path leads out of src. */
function resolvePath(from: string, specifier: string): string | null {
  const parts = from.split('/').slice(0, -1);
  for (const part of specifier.split('/')) {
    if (part === '.') continue;
    if (part !== '..') parts.push(part);
    else if (parts.pop() === undefined) return null;
  }
  return parts.join('/');
}

/** Specifiers of static imports, re-exports, dynamic imports and import types. */
export function importsOf(source: string): string[] {
  const code = withoutComments(source);
  // The lookbehind skips strings that begin with the word, such as 'import'.
  const patterns = [
    /(?<!['"`])\b(?:import|export)\b[^'"`;]*?\bfrom\s*['"]([^'"]+)['"]/g,
    /(?<!['"`])\bimport\s*['"]([^'"]+)['"]/g,
    /\b(?:import|require)\s*\(\s*['"`]([^'"`]+)['"`]/g,
  ];
  return patterns.flatMap((pattern) => [...code.matchAll(pattern)].map((match) => match[1] ?? ''));
}

/** Matches strings and comments in one pass, so that neither is mistaken for the other. */
const stringOrComment =
  /'(?:\\.|[^'\\\n])*'|"(?:\\.|[^"\\\n])*"|`(?:\\.|[^`\\])*`|\/\/[^\n]*|\/\*[\s\S]*?\*\//g;

function withoutComments(source: string): string {
  return source.replace(stringOrComment, (part) => (part.startsWith('/') ? ' ' : part));
}

/** Template literals are kept, because they may contain code. */
function withoutCommentsAndStrings(source: string): string {
  return source.replace(stringOrComment, (part) => (part.startsWith('`') ? part : ' '));
}
