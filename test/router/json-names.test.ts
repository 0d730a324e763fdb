/** Duplicate JSON fields are rejected, as in etcd 3.5, whose parser sees both. */
import { create, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { readMessage } from '../../etcd/worker/json-message.ts';
import { TxnRequestSchema } from '../../src/common/gen/rpc_pb.js';

const read = (text: string) => readMessage(TxnRequestSchema, text);
const putOf = (fields: string) => `{"success":[{"requestPut":{${fields}}}]}`;

describe('a duplicate field is rejected by name', () => {
  test.each([
    ['in the message', '{"success":[],"success":[]}', 'success'],
    ['in a nested message', putOf('"key":"YQ==","value":"Yg==","value":"Yw=="'), 'value'],
    ['with the same value', putOf('"key":"YQ==","key":"YQ=="'), 'key'],
    ['first as null', putOf('"key":null,"key":"YQ=="'), 'key'],
    ['in both spellings', putOf('"prev_kv":true,"prevKv":true'), 'prevKv'],
    ['with an escape in one', putOf('"key":"YQ==","k\\u0065y":"YQ=="'), 'k\\u0065y'],
    ['with space between', putOf('"key" : "YQ==" ,\n"key"\t:"YQ=="'), 'key'],
    ['after a nested message', '{"success":[{"requestPut":{}}],"success":[]}', 'success'],
    ['in a later item of a list', '{"success":[{},{"requestPut":{"key":"","key":""}}]}', 'key'],
    ['after an unknown field', putOf('"x":{"key":[{}]},"key":"","key":""'), 'key'],
    ['beside a number of many digits', putOf('"lease":9223372036854775807,"lease":1'), 'lease'],
    ['if only the last value is valid', '{"success":[[{"x":[]}]],"success":[]}', 'success'],
  ])('%s', (_, text, name) => {
    expect(() => read(text)).toThrow(`proto: duplicate field "${name}"`);
  });
});

describe('a name may be repeated', () => {
  test.each([
    ['in another message', '{"success":[{"requestPut":{"key":""}},{"requestPut":{"key":""}}]}'],
    ['in a nested transaction', '{"success":[{"requestTxn":{"success":[]}}],"failure":[]}'],
    ['if the field is unknown', putOf('"x":1,"x":2')],
    ['inside an unknown field', putOf('"x":{"key":1,"key":{"key":1,"key":2}},"key":""')],
    ['in an unknown list', putOf('"x":[{"key":1,"key":2},"key",{"key":1}],"key":""')],
    ['as a value', '{"success":[{"requestPut":{"x":"key","key":""}}],"x":["success","failure"]}'],
    ['in a string', putOf('"x":"\\",\\"key\\":1","y":"\\\\","key":""')],
    ['after the first value of the body', `${putOf('"key":""')}${putOf('"key":"","key":""')}`],
  ])('%s', (_, text) => {
    expect(() => read(text)).not.toThrow();
  });
});

test('detects exactly the duplicate fields, whatever other names and strings the body has', async () => {
  const string = fc.string({ unit: fc.constantFrom('"', '\\', '{', '}', ':', ',', 'k') });
  const value = fc.jsonValue({ maxDepth: 3 });
  const member = fc.tuple(fc.string({ unit: fc.constantFrom('"', '\\', '{', ':', 'z') }), value);
  await fc.assert(
    fc.property(fc.array(member), string, fc.boolean(), (others, text, isTwice) => {
      const known = `"serializable":true,"note":${JSON.stringify(text)}`;
      const members = others.map(([name, any]) => `${JSON.stringify(name)}:${JSON.stringify(any)}`);
      const range = `{${[known, ...members, ...(isTwice ? [known] : [])].join(',')}}`;
      const body = `{"success":[{"request_range":${range}}]}`;
      if (isTwice) expect(() => read(body)).toThrow('proto: duplicate field "serializable"');
      else {
        const request = { case: 'requestRange', value: { serializable: true } } as const;
        const expected = create(TxnRequestSchema, { success: [{ request }] });
        expect(toBinary(TxnRequestSchema, read(body))).toEqual(
          toBinary(TxnRequestSchema, expected),
        );
      }
    }),
  );
});
