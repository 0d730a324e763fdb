/** The tests that rely on workerd's scheduling, storage, sockets, TLS or limits, as filters for Vitest. */
export const workerdTests = [
  'test/node-do/workerd/',
  'test/serving/',
  ...[
    'call-sockets',
    'conformance',
    'crash',
    'data-directory',
    'disconnects',
    'flood',
    'http-edges',
    'idle',
    'nodes-faults',
    'nodes-sockets',
    'nodes-tls',
    'open-files',
    'overload',
    'relay-frames',
    'vanishing-clients',
    'workerd-upgrade',
  ].map((name) => `test/methods/e2e/${name}.test.ts`),
];
