/**
 * docs/reference/compatibility.md describes only RPCs in the protos, and the messages have the same fields as
 * etcd's.
 */
import { readFileSync } from 'node:fs';
import { createRegistry } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { file_auth } from '../../src/common/gen/auth_pb.js';
import { file_cluster } from '../../src/common/gen/cluster_pb.js';
import { file_maintenance } from '../../src/common/gen/maintenance_pb.js';
import { file_mvcc } from '../../src/common/gen/mvcc_pb.js';
import { file_rpc } from '../../src/common/gen/rpc_pb.js';
import { file_v3election } from '../../src/common/gen/v3election_pb.js';
import { file_v3lock } from '../../src/common/gen/v3lock_pb.js';
import { etcdMessages } from './etcd-messages.ts';

const page = readFileSync('docs/reference/compatibility.md', 'utf8');
const registry = createRegistry(
  ...[file_rpc, file_cluster, file_maintenance, file_auth, file_mvcc, file_v3lock, file_v3election],
);

/** Calls that have a note. */
const explained = [...page.matchAll(/^- ((?:`\w+`(?:, )?)+): /gm)].flatMap(([, list = '']) =>
  [...list.matchAll(/`(\w+)`/g)].map(([, name = '']) => name),
);

test('every note is about an RPC', () => {
  const names = rpcs.map(({ method }) => method.name);
  expect(explained).toContain('Range');
  expect(explained.filter((name) => !names.includes(name))).toEqual([]);
});

test('each message and enum has the fields and values of etcd’s', () => {
  const found: Record<string, string> = {};
  for (const type of registry) {
    if (type.kind !== 'message' && type.kind !== 'enum') continue;
    const parts = type.kind === 'message' ? type.fields : type.values;
    found[type.typeName] = parts.map(({ name, number }) => `${name}=${number}`).join(' ');
  }
  expect(found).toEqual(etcdMessages);
});
