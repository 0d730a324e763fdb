/** The messages that wait for the next call to a peer. */

import { payloadBytes } from '../../raft/log.ts';
import type { Message } from '../../raft/types.ts';
import { largeBytes } from '../network/link.ts';

/** A full outbox drops its oldest message. Raft retransmits what is lost. */
const outboxMax = 64;

export function enqueue(peer: { outbox: Message[] }, message: Message): void {
  if (hasData(message) && dataBytes(peer.outbox) >= largeBytes)
    peer.outbox = peer.outbox.filter((older) => !hasData(older) || isBefore(older, message));
  peer.outbox.push(message);
  if (peer.outbox.length > outboxMax) peer.outbox.shift();
}

/** Returns false if the core has rewound, so that `newer` replaces `older`. */
function isBefore(older: Message, newer: Message): boolean {
  if (older.type !== 'append' || newer.type !== 'append') return false;
  return older.term === newer.term && older.prevIndex < newer.prevIndex;
}

export function hasData(message: Message): boolean {
  return message.type === 'snapshot' || (message.type === 'append' && message.entries.length > 0);
}

export function dataBytes(messages: readonly Message[]): number {
  let bytes = 0;
  for (const message of messages) {
    if (message.type === 'snapshot') bytes += message.chunk?.data.length ?? 0;
    if (message.type === 'append')
      for (const entry of message.entries) bytes += payloadBytes(entry);
  }
  return bytes;
}

/**
 * Whether the follower will still lack committed entries, so that its reply causes the next append
 * at once.
 */
export function isCatchUp(message: Message): boolean {
  if (message.type !== 'append' || message.entries.length === 0) return false;
  return message.prevIndex + message.entries.length < message.commit;
}

export function isReply({ type }: Message): boolean {
  return type === 'readReply';
}
