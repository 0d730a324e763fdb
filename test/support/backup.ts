/**
 * Helpers for black-box tests that take and restore snapshot files, and inspect them without the
 * service.
 */
import { createReadStream, createWriteStream, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { ReadableStream as NodeReadableStream } from 'node:stream/web';
import { fromBinary } from '@bufbuild/protobuf';
import { framesOf } from '../../src/backup/format.ts';
import { BirthRecordSchema } from '../../src/common/gen/peer_pb.js';
import { drain } from '../../src/kv/reads/range.ts';
import { notInBackups } from '../../src/kv/state/records.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { openMachine } from '../../src/node-do/storage/open-machine.ts';
import { NodeSql } from './node-sql.ts';

/** Saves a snapshot to `file`, and returns its revision. `url` includes the tenant's path. */
export async function takeSnapshot(url: string, file: string): Promise<number> {
  const response = await fetch(`${url}/v1/snapshot`);
  if (!response.ok || response.body === null)
    throw new Error(`no snapshot: ${response.status} ${await response.text()}`);
  const body = response.body as unknown as NodeReadableStream;
  await pipeline(Readable.fromWeb(body), createWriteStream(file));
  return Number(response.headers.get('kv-revision'));
}

export interface RestoreResponse {
  readonly status: number;
  readonly body: {
    readonly group?: string;
    readonly revision?: number;
    readonly voters?: readonly number[];
    readonly code?: string;
    readonly detail?: string;
  };
}

export async function restoreSnapshot(url: string, file: string): Promise<RestoreResponse> {
  const body = Readable.toWeb(createReadStream(file)) as unknown as ReadableStream;
  const init = { method: 'POST', body, duplex: 'half' } as RequestInit;
  const response = await fetch(`${url}/v1/restore`, init);
  return { status: response.status, body: (await response.json()) as RestoreResponse['body'] };
}

/**
 * Returns the logical hash of the state in a snapshot file. `scratch` is the path for a temporary
 * database.
 */
export async function hashOfFile(file: string, scratch: string): Promise<string> {
  const sql = new NodeSql(scratch);
  StateMachine.create(sql);
  const machine = StateMachine.open(sql);
  machine.beginReceive('file');
  let number = 0;
  for await (const frame of framesOf(createReadStream(file))) {
    const cursor = number === 0 ? '' : String(number);
    number += 1;
    const receipt = sql.transaction(() =>
      machine.receiveChunk('file', cursor, frame, String(number)),
    );
    if (receipt !== 'received') throw new Error(`chunk ${number}: ${receipt}`);
  }
  sql.transaction(() => {
    machine.completeReceive();
    machine.install();
  });
  const hash = drain(machine.logicalHash());
  sql.close();
  return hash;
}

export interface StoredState {
  readonly revision: number;
  readonly hash: string;
}

/**
 * Returns each member's state on disk, without the records that backups omit. The service must be
 * stopped.
 */
export function storedStates(dataDir: string, groupId: string): StoredState[] {
  const directory = join(dataDir, 'objects', 'quorate-raft-node');
  const states: StoredState[] = [];
  for (const name of readdirSync(directory).filter((fileName) =>
    /^[0-9a-f]{64}\.sqlite$/.test(fileName),
  )) {
    const sql = new NodeSql(join(directory, name));
    if (groupOf(sql) === groupId) {
      const sets = [
        ...sql.iterate(
          "SELECT name FROM sqlite_master WHERE type = 'table' AND name GLOB 'kv_record*'",
        ),
      ];
      for (const [table] of sets)
        for (const kind of notInBackups) sql.run(`DELETE FROM ${table} WHERE kind = ?`, kind);
      const machine = openMachine(sql);
      states.push({ revision: machine.revision, hash: drain(machine.logicalHash()) });
    }
    sql.close();
  }
  return states;
}

function groupOf(sql: NodeSql): string | null {
  const known = sql.first("SELECT 1 FROM sqlite_master WHERE name = 'raft_identity'");
  const birth = known && sql.first('SELECT birth FROM raft_identity')?.[0];
  return birth instanceof Uint8Array ? fromBinary(BirthRecordSchema, birth).groupId : null;
}
