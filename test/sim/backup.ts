/** Takes snapshots and restores tenants from them, step by step as the router does. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  BackupCloseSchema,
  BackupOpenedSchema,
  BackupOpenSchema,
  type BackupPart,
  BackupPartSchema,
  BackupReadSchema,
  RestoreReply_Outcome as Outcome,
  type RestoreReply,
  RestoreReplySchema,
  type RestoreRequest,
  RestoreRequestSchema,
} from '../../src/common/gen/backup_pb.js';
import type { MemberReply, MemberRequest } from '../../src/common/gen/member_pb.js';
import type { Cluster } from './cluster.ts';
import { responseOf } from './support.ts';

export const openOp: MemberRequest['op'] = { case: 'backupOpen', value: create(BackupOpenSchema) };

export function idIn(reply: MemberReply): string {
  return fromBinary(BackupOpenedSchema, responseOf(reply)).id;
}

export async function open(cluster: Cluster, slot = 1): Promise<string> {
  return idIn(await cluster.world.settle(cluster.request(slot, openOp)));
}

export async function readPart(
  cluster: Cluster,
  id: string,
  cursor = '',
  slot = 1,
  bytes = 0,
): Promise<BackupPart> {
  const value = create(BackupReadSchema, { id, cursor, bytes });
  const op = { case: 'backupRead', value } as const;
  const reply = await cluster.world.settle(cluster.request(slot, op));
  return fromBinary(BackupPartSchema, responseOf(reply));
}

export async function close(cluster: Cluster, id: string): Promise<void> {
  const op = { case: 'backupClose', value: create(BackupCloseSchema, { id }) } as const;
  responseOf(await cluster.world.settle(cluster.request(1, op)));
}

/** Returns all chunks. `between` runs before each read except the first. */
export async function readAll(
  cluster: Cluster,
  id: string,
  between: () => Promise<void> = async () => {},
): Promise<Uint8Array[]> {
  const chunks: Uint8Array[] = [];
  for (let cursor: string | undefined = ''; cursor !== undefined;) {
    if (cursor !== '') await between();
    const part = await readPart(cluster, id, cursor);
    if (!part.open) throw new Error('it is not open any more');
    chunks.push(...part.chunks);
    cursor = part.next;
  }
  return chunks;
}

/** Sends one step of the restore attempt `id` to slot 1. */
export async function step(
  cluster: Cluster,
  id: string,
  restoreStep: RestoreRequest['step'],
): Promise<RestoreReply> {
  const body = toBinary(
    RestoreRequestSchema,
    create(RestoreRequestSchema, { id, step: restoreStep }),
  );
  const reply = await cluster.world.settle(cluster.instance(1).member.onRestore(body));
  return fromBinary(RestoreReplySchema, reply);
}

export const begin: RestoreRequest['step'] = { case: 'begin', value: true };
export const abandon: RestoreRequest['step'] = { case: 'abandon', value: true };

export function chunk(number: number, data: Uint8Array): RestoreRequest['step'] {
  return { case: 'chunk', value: { $typeName: 'quorate.v1.RestoreChunk', number, data: [data] } };
}

export function commit(chunks: number, bump = 0): RestoreRequest['step'] {
  const value = { $typeName: 'quorate.v1.RestoreCommit' as const, chunks, tokens: [] };
  return { case: 'commit', value: { ...value, bumpRevision: BigInt(bump), fitsByDefault: false } };
}

/** Sends all steps except the commit. `between` runs after each step. */
export async function send(
  cluster: Cluster,
  id: string,
  chunks: readonly Uint8Array[],
  between: () => Promise<void> | void = () => {},
): Promise<void> {
  for (const restoreStep of [begin, ...chunks.map((data, number) => chunk(number, data))]) {
    const { outcome, detail } = await step(cluster, id, restoreStep);
    if (outcome !== Outcome.DONE)
      throw new Error(`${restoreStep.case}: ${Outcome[outcome]} ${detail}`);
    await between();
  }
}
