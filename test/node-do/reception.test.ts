/** A member that is receiving a snapshot when another one begins (src/node-do/peers/README.md). */
import { create, toBinary } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import { type Envelope, EnvelopeSchema } from '../../src/common/gen/peer_pb.js';
import type { Traffic } from '../sim/cluster.ts';
import { put, startCluster } from '../sim/support.ts';

function isLaterChunk({ to, envelope }: Traffic): boolean {
  return (
    to === 3 &&
    (envelope?.messages ?? []).some(
      ({ body }) => body.case === 'snapshot' && body.value.cursor !== '',
    )
  );
}

/** Returns the in-flight chunk, followed by the first chunk of another snapshot. */
function followedByAnother(envelope: Envelope): Envelope {
  const [message] = envelope.messages;
  if (message?.body.case !== 'snapshot') throw new Error('a chunk was expected');
  const value = { ...message.body.value, id: 'another', cursor: '', data: new Uint8Array(1) };
  const another = { ...message, body: { case: 'snapshot' as const, value } };
  return create(EnvelopeSchema, { ...envelope, messages: [message, another] });
}

it('a member abandons one snapshot before it accepts another, even within one envelope', {
  tags: 'long',
}, async () => {
  const cluster = await startCluster();
  cluster.drop = ({ from, to }) => from === 3 || to === 3;
  const value = 'x'.repeat(1_000_000);
  for (let n = 0; n < 24; n += 1) await put(cluster, 1, `k${n}`, value);
  await cluster.world.pass(12_000);
  for (let n = 0; n < 16; n += 1) await put(cluster, 1, `l${n}`, 'x');
  expect(cluster.status(1).firstIndex).toBeGreaterThan(10);
  cluster.drop = isLaterChunk;
  cluster.traffic.length = 0;
  await put(cluster, 1, 'a', '3');
  await cluster.world.pass(3_000);
  const chunk = cluster.traffic.find(isLaterChunk)?.envelope as Envelope;
  const both = toBinary(EnvelopeSchema, followedByAnother(chunk));
  cluster.drop = () => false;
  await cluster.world.settle(cluster.deliver(1, 3, 'peer', both));
  // A late chunk of the abandoned snapshot is ignored.
  await cluster.world.settle(cluster.deliver(1, 3, 'peer', toBinary(EnvelopeSchema, chunk)));
  expect(cluster.aborts).toEqual([]);
  await cluster.world.pass(10_000);
  expect(cluster.status(3).revision).toBe(cluster.status(1).revision);
});

it.each([
  ['far', 100],
  ['near', 1],
])('a snapshot uses fewer messages at a high latency: %s', async (_, oneWayMs) => {
  const latencyMs = (from: number, to: number) => (from === 3 || to === 3 ? oneWayMs : 1);
  const tuning = { storage: { keptEntries: 4, chunkBytesMax: 1_000 } };
  const cluster = await startCluster({ latencyMs, tuning });
  cluster.drop = ({ from, to }) => from === 3 || to === 3;
  for (let n = 0; n < 40; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(900));
  await cluster.world.pass(12_000);
  for (let n = 0; n < 20; n += 1) await put(cluster, 1, 'a', 'x');
  cluster.drop = () => false;
  cluster.traffic.length = 0;
  await put(cluster, 1, 'a', 'y');
  await cluster.world.pass(15_000);
  expect(cluster.status(3).revision).toBe(cluster.status(1).revision);
  const messages = cluster.traffic.flatMap(({ envelope }) => envelope?.messages ?? []);
  const count = messages.filter(({ body }) => body.case === 'snapshot').length;
  if (oneWayMs === 1) expect(count).toBeGreaterThanOrEqual(40);
  else expect(count).toBeLessThan(20);
});
