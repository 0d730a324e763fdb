/** Decoding of request bodies. */
import { create, toBinary, toJsonString } from '@bufbuild/protobuf';
import { describe, expect, it, vi } from 'vitest';
import { JsonPayload, ProtobufPayload } from '../../etcd/worker/format.ts';
import {
  LeaseRevokeRequestSchema,
  PutRequestSchema,
  TxnRequestSchema,
} from '../../src/common/gen/rpc_pb.js';
import { maxTxnOpsInAll } from '../../src/common/protocol/limits.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';

const request = create(PutRequestSchema, { key: new Uint8Array([1]), lease: -1n });
const encoded = toBinary(PutRequestSchema, request);

describe('a protobuf message', () => {
  it('drops unknown fields, which would otherwise be written to the log', () => {
    const more = new Uint8Array([...encoded, 0xfa, 0x3f, 3, 1, 2, 3]);
    const read = new ProtobufPayload(more).message(PutRequestSchema);
    expect(toBinary(PutRequestSchema, read)).toEqual(encoded);
  });

  it.each([
    ['that is truncated', encoded.subarray(0, encoded.length - 1)],
    ['with a string that ends beyond it', new Uint8Array([0x0a, 200])],
    ['with a group that never began', new Uint8Array([0x0c])],
  ])('%s is refused', (_, bytes) => {
    expect(() => new ProtobufPayload(bytes).message(PutRequestSchema)).toThrow(BadMessage);
  });
});

describe('size limits are checked before decoding', () => {
  const operations = (count: number) =>
    create(TxnRequestSchema, {
      success: Array.from({ length: count }, () => ({
        request: { case: 'requestRange', value: { key: new Uint8Array(1) } } as const,
      })),
    });
  const inProtobuf = (count: number) =>
    new ProtobufPayload(toBinary(TxnRequestSchema, operations(count)));

  it('the largest transaction is accepted, even with every field set explicitly', {
    tags: 'long',
  }, () => {
    const largest = operations(maxTxnOpsInAll);
    const json = toJsonString(TxnRequestSchema, largest, { alwaysEmitImplicit: true });
    for (const sent of [inProtobuf(maxTxnOpsInAll), new JsonPayload(json)])
      expect(sent.message(TxnRequestSchema).success.length).toBe(maxTxnOpsInAll);
  });

  it.each([
    ['one operation more', inProtobuf(maxTxnOpsInAll + 1)],
    [
      'empty compares',
      new ProtobufPayload(new Uint8Array(20_000).map((_, at) => (at % 2 ? 0 : 0x0a))),
    ],
  ])("a protobuf transaction with %s is rejected with etcd's error", (_, sent) => {
    expect(() => sent.message(TxnRequestSchema)).toThrow(
      new BadMessage('etcdserver: too many operations in txn request'),
    );
  });

  it.each([
    ['empty compares', `{"compare":[${'{},'.repeat(70_000)}{}]}`],
    ['numbers in an unknown field', `{"x":[${'0,'.repeat(70_000)}0]}`],
    ['lists in lists', '['.repeat(70_000)],
  ])('JSON with %s is rejected without being parsed', (_, text) => {
    const parse = vi.spyOn(JSON, 'parse');
    try {
      expect(() => new JsonPayload(text).message(TxnRequestSchema)).toThrow('too many operations');
      expect(parse).not.toHaveBeenCalled();
    } finally {
      parse.mockRestore();
    }
  });

  it('punctuation inside a string does not count', () => {
    const text = JSON.stringify({ key: 'YQ==', x: '\\",{['.repeat(70_000) });
    expect(new JsonPayload(text).message(PutRequestSchema).key).toEqual(new Uint8Array([97]));
  });
});

describe('messages in one body', () => {
  const frame = [0, 0, 0, 0, 2, 0x08, 7];

  it.each([
    ['nothing', [], 0],
    ['one', frame, 1],
    ['two and an empty one', [...frame, ...frame, 0, 0, 0, 0, 0], 3],
  ])('%s', (_, body, count) => {
    const sent = [...new ProtobufPayload(new Uint8Array(body)).messages()];
    expect(sent.length).toBe(count);
    for (const framed of sent) framed.message(LeaseRevokeRequestSchema);
  });

  it.each([
    ['a truncated frame header', [...frame, 0, 0]],
    ['a length beyond the end', [...frame, 0, 0xff, 0xff, 0xff, 0xff, 1]],
    ['flags of a compressed message', [...frame, 1, 0, 0, 0, 0]],
  ])('%s is invalid, and nothing after it is read', (_, body) => {
    const sent = [...new ProtobufPayload(new Uint8Array(body)).messages()];
    expect(sent.length).toBe(2);
    expect(sent[0]?.message(LeaseRevokeRequestSchema).ID).toBe(7n);
    expect(() => sent[1]?.message(LeaseRevokeRequestSchema)).toThrow(BadMessage);
  });
});
