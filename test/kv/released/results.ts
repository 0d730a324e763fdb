/** Hashes an entry's results, in a way that does not depend on the release that produced them. */
import { createHash } from 'node:crypto';
import { createRegistry, type Message, toBinary } from '@bufbuild/protobuf';
import { file_cluster } from '../../../src/common/gen/cluster_pb.js';
import { file_expiry } from '../../../src/common/gen/expiry_pb.js';
import { file_history } from '../../../src/common/gen/history_pb.js';
import { file_increment } from '../../../src/common/gen/increment_pb.js';
import { file_maintenance } from '../../../src/common/gen/maintenance_pb.js';
import { file_rpc } from '../../../src/common/gen/rpc_pb.js';
import { file_tenant } from '../../../src/common/gen/tenant_pb.js';
import type { CommandResult } from '../../../src/kv/state-machine.ts';

const registry = createRegistry(
  file_rpc,
  file_maintenance,
  file_cluster,
  file_tenant,
  file_history,
  file_increment,
  file_expiry,
);

export function hashOf(results: readonly CommandResult[]): string {
  const hash = createHash('sha256');
  for (const result of results) {
    if (!result.ok) {
      hash.update(`|${result.error}`);
      continue;
    }
    const { case: name, value } = result.response;
    const schema = '$typeName' in value ? registry.getMessage(value.$typeName) : undefined;
    hash.update(`|${name} `);
    hash.update(schema ? toBinary(schema, value as Message) : JSON.stringify(value));
  }
  return hash.digest('hex').slice(0, 12);
}

/** The format of logs-0.13.0.json.br. Each log begins with an empty state. */
export interface RecordedLog {
  readonly name: string;
  /** Each entry in base64, with the hash of its results. */
  readonly entries: readonly { readonly data: string; readonly results: string }[];
  /** The logical hash after the last entry. */
  readonly state: string;
}
