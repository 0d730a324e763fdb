/** A file gives the keys that its author meant, or an error that names the line. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { envWriter } from '../../src/transfer/env.ts';
import { objectWriter } from '../../src/transfer/json.ts';
import { type ReadOptions, readKeyFile } from '../../src/transfer/read-file.ts';
import { yamlWriter } from '../../src/transfer/yaml.ts';

function read(file: string | Buffer, options?: ReadOptions) {
  const entries = [...readKeyFile(Buffer.from(file), 'f', options).entries()];
  return entries.map(({ key, value }) => `${Buffer.from(key)}=${Buffer.from(value)}`);
}

const stored = ['__proto__=Zürich\nCH', 'v=1.10', 'o={"id":12345678901234567890,"on":[true,"1 "]}'];
const items = stored.map((pair) => ({ key: pair.split('=')[0], value: pair.split('=')[1] }));

it.each([
  JSON.stringify(items, null, 2),
  JSON.stringify({ tenant: 'acme', items }, null, '\t'),
  '{"__proto__": "Zürich\\nCH",\n"v": 1.10, "o": {"id": 12345678901234567890,\n"on": [true, "1\\u0020"]},\n}',
  '# a=b\n__proto__: |-\n  Zürich\n  CH\nv: 1.10\n---\no:\n  id: 12345678901234567890\n  on: [True, "1 "]\n',
  `# it's\nexport __proto__="Zürich\nCH" # city\n\n  v = 1.10 # v\no='${items[2]?.value}'`,
])('reads %j however it is saved', (text) => {
  for (const file of [
    text,
    `\ufeff${text.replaceAll('\n', '\r\n')}`,
    text.replaceAll('\n', '\r'),
    Buffer.from(`\ufeff${text}`, 'utf16le'),
    Buffer.from(`\ufeff${text}`, 'utf16le').swap16(),
  ])
    expect(read(file)).toEqual(stored);
  expect(() => read(Buffer.from(text, 'utf16le'))).toThrow('UTF-16 with a byte order mark');
  const line = text.split('ü')[0]?.split('\n').length;
  expect(() => read(Buffer.from(text, 'latin1'))).toThrow(`f:${line}: this is not UTF-8`);
});

it.each([
  [{ key: '' }, 'empty'],
  [{ key: 'first' }, 'twice'],
  [{ key: 'a\0metadata' }, 'reserved'],
  [{ key: '\udcff' }, 'not valid Unicode'],
  [{ value: 1 }, 'must be a string'],
  [{ value: null }, 'missing'],
  [{ value: 'x'.repeat(1_572_864) }, 'too large'],
  [{ value: '?', base64: true }, 'not valid base64'],
  [{ base64: 'false' }, 'true or false'],
  [{ encoding: 'hex' }, 'unknown encoding'],
  [{ size: 3 }, 'truncated'],
  [{ lease: '7' }, 'cannot be kept'],
  [{ expirationTtl: 60 }, 'cannot be kept'],
  [{ expiration_ttl: 0 }, 'positive'],
  [{ expiration: 3_600 }, 'use "expiration_ttl"'],
  [{ expiration: 2e12 }, 'not milliseconds'],
  [{ expiration: 2e9, expiration_ttl: 60 }, 'both'],
  [{ expires_at: '2h' }, 'timestamp'],
  [{ metadata: 'x'.repeat(1_023) }, 'larger than 1024'],
  [{ key: 'a\0', metadata: {} }, 'zero bytes'],
])('refuses item %#', (fields, reason) => {
  const item = JSON.stringify({ key: 'a', value: '', ...fields });
  expect(() => read(`[{"key":"first","value":""},\n${item}]`)).toThrow(
    new RegExp(`^f:2: .*${reason}`),
  );
});

it.each([
  ['{"a":1,\n"a":2}', 'twice'],
  ['{"a":1\n"b":2}', 'not valid JSON'],
  ['{"a":{\n"b":tru\n}}', 'not valid JSON'],
  ['{"a":1}\n{"b":2}', 'not valid JSON'],
  ['{"a":1,\n"b":2', 'incomplete'],
  ['{"items":[],\n"ttl":5}', 'unknown'],
  ['{"prefix":"p/","items":[\n{"key":"a","value":""}]}', "file's prefix"],
  ['[\n{"key":"a","value":"","metadata":[12345678901234567890]}]', 'round'],
  ['[\n{"name":"a"}]', 'no values'],
  ['\n{"a":{"value":"1"}}', 'bulk get'],
  ['\n{"key":"a","value":"1"}', 'one item'],
  ['a: 1\nb:', 'null'],
  ['a: 1\nb: !secret x', 'tag'],
  ['A=1\nA=2', 'twice'],
  ['A=1\nB', 'NAME=value'],
  ['A=1\nB=pass#word', 'comment'],
  ['A=1\nB="$A"', 'not expanded'],
  ['A=1\nB="C:\\temp"', 'backslash'],
  ['A=1\nB="open\nC="x"', 'quote is missing'],
])('refuses %j', (text, reason) => {
  expect(() => read(text)).toThrow(new RegExp(`^f:2: .*${reason}`));
});

it('refuses every truncation of a JSON file', () => {
  const text = JSON.stringify({ items });
  for (let end = 0; end < text.length; end += 1)
    expect(() => read(text.slice(0, end))).toThrow('f:1: ');
});

it('reads the output of `wrangler kv bulk get` on request, unless a value is damaged', () => {
  const format = 'workers-kv';
  expect(read('{"a":{"value":"1"},"b":"2"}', { format })).toEqual(['a=1', 'b=2']);
  expect(() => read('{"a":{"value":"\ufffd"}}', { format })).toThrow('damaged');
});

it("replaces the file's prefix only if another is given", () => {
  const [file, prefix] = ['{"prefix":"p/","items":[{"key":"p/a","value":"1"}]}', Buffer.from('q/')];
  expect([read(file), read(file, { prefix }), read('a=1', { prefix })].flat()).toEqual([
    'p/a=1',
    'q/a=1',
    'q/a=1',
  ]);
});

it.each([
  ['json', objectWriter()],
  ['yaml', yamlWriter],
  ['env', envWriter(() => {})],
] as const)('reads back any text that it writes as %s', async (format, writer) => {
  const unit = fc.constantFrom(...'an1 \t\r\n\\\'"`$#=:{~“\x85\u2028\ufeff🚲', 'null');
  const key = fc.constantFrom('a', 'null', '007', 'export', 'k'.repeat(2_000));
  await fc.assert(
    fc.property(key, fc.string({ unit }), (name, value) => {
      const line = writer.format({ key: Buffer.from(name), value: Buffer.from(value) });
      expect(read(writer.start + line + writer.end, { format })).toEqual([`${name}=${value}`]);
    }),
    { numRuns: 300 },
  );
});

it('escapes commands in a .env file, and warns that programs disagree about escapes', () => {
  const warnings: string[] = [];
  const { format } = envWriter((message) => warnings.push(message));
  const lineOf = (value: string) => format({ key: Buffer.from('A'), value: Buffer.from(value) });
  expect(lineOf("it's")).toBe('A="it\'s"\n');
  expect(lineOf("it's `id` $(id)")).toBe('A="it\'s \\`id\\` \\$(id)"\n');
  expect(warnings).toEqual([expect.stringContaining('A needs backslash escapes')]);
});

it.each([
  ['=total', "A='=total'\n", false],
  ['a:=b', "A='a:=b'\n", false],
  ['YWI=', 'A=YWI=\n', false],
  ['D:\\shop\\logs', "A='D:\\shop\\logs'\n", false],
  ['k7$mile9', "A='k7$mile9'\n", true],
  ['D:\\shop\\', "A='D:\\shop\\' # The backslash does not escape the ' after it.\n", true],
])('writes %s to a .env file, and names it if some programs misread it', (value, line, warns) => {
  const warnings: string[] = [];
  const { format } = envWriter((message) => warnings.push(message));
  expect(format({ key: Buffer.from('A'), value: Buffer.from(value) })).toBe(line);
  expect(warnings).toEqual(warns ? [expect.stringMatching(/^A /)] : []);
});

it("stores YAML's booleans as JSON, at any depth", () => {
  const file = 'a: False\nb: TRUE\nc: "False"\nd: fAlse\ne: [False, fAlse]\nf: 1E3\n';
  expect(read(file).join(' ')).toBe('a=false b=true c=False d=fAlse e=[false,"fAlse"] f=1E3');
});

it('does not let a missing quote swallow the next variable', () => {
  expect(() => read('NAME="Ann\nCOLOR="#fff"\n')).toThrow('f:1: a quote is missing');
});

it('rejects a TTL that the server would refuse for the metadata', () => {
  const item = { key: 'a', value: '', expiration_ttl: 9e9, metadata: 1 };
  expect(() => read(JSON.stringify([item]))).toThrow('f:1: the expiry is too far');
});

it('keeps the entries of a file of several megabytes, and yields them again', () => {
  const items = Array.from({ length: 40 }, (_, index) => ({
    key: `k${index}`,
    value: String(index % 10).repeat(index === 30 ? 1_100_000 : (index % 5) * 30_000),
    metadata: index % 7 === 0 ? { index } : undefined,
  }));
  const file = readKeyFile(Buffer.from(JSON.stringify(items)), 'f');
  const readBack = () =>
    Array.from(file.entries(), ({ key, value, metadata }) => ({
      key: String(Buffer.from(key)),
      value: String(Buffer.from(value)),
      metadata,
    }));
  expect([readBack(), readBack()]).toEqual([items, items]);
});

const etcdItem = { key: 'YQ==', create_revision: 2, mod_revision: 2, version: 1, value: 'Yg==' };

const etcdOutput = JSON.stringify({ header: { revision: 2 }, kvs: [etcdItem], count: 1 });

it.each([
  ['f', etcdOutput, 'quorate migrate'],
  ['f', '{"header": {"cluster_id": 1}}', 'quorate migrate'],
  ['f', JSON.stringify([etcdItem]), 'quorate migrate'],
  ['f', '{"items": [], "next_cursor": "x"}', 'quorate export'],
  ['f', '{"items": [], "cursor": "x"}', 'quorate export'],
  ['f', '{"items": [], "next_cursor": null, "more": true}', 'quorate export'],
  ['shop.properties', 'name="shop"', 'convert'],
  ['shop.INI', 'host=db1', 'convert'],
  ['stdin', 'city=Malm\\u00f6', 'convert'],
  ['stdin', 'slogan=We are # 1', 'convert'],
  ['shop.cfg', 'host=db1 ; the primary', 'convert'],
])('refuses %s with %s, which it would misread', (name, text, remedy) => {
  expect(() => readKeyFile(Buffer.from(text), name)).toThrow(remedy);
});

it.each([
  ['f', etcdOutput, 'json', 3],
  ['f', JSON.stringify([{ ...etcdItem, encoding: 'utf8' }]), undefined, 1],
  ['f', '{"kvs": "a string", "header": {"title": "Shop"}}', undefined, 2],
  ['f', '{"items": [], "next_cursor": null, "more": false}', undefined, 0],
  ['stdin', "PORT=8080\nFOLDER='D:\\shop' # quoted", undefined, 2],
  ['shop.ini', 'FOLDER=D:\\shop', 'env', 1],
] as const)('imports %s with %s in the format %s', (name, text, format, count) => {
  expect(readKeyFile(Buffer.from(text), name, { format }).count).toBe(count);
});

it("reads Consul's export, whose values are base64", () => {
  const exported = [
    { key: 'app/', flags: 0, value: '' },
    { key: 'app/port', flags: 0, value: 'ODA4MA==' },
  ];
  expect(read(JSON.stringify(exported, null, '\t'))).toEqual(['app/=', 'app/port=8080']);
});

it.each([
  ['[{"key": "a", "flags": 42, "value": "MQ=="}]', 'set it to 0'],
  ['[{"key": "a", "flags": 0, "value": "", "namespace": "b"}]', 'Consul\'s "namespace"'],
  ['[{"LockIndex": 0, "Key": "a", "Flags": 0, "Value": "MQ=="}]', 'use `consul kv export`'],
  ['{"request_id": "1", "data": {"data": {"a": "1"}}, "warnings": null}', "Vault's response"],
  ['data:\n  data:\n    a: "1"\nwarnings: null', "Vault's response"],
])('names the program that wrote %j', (text, advice) => {
  expect(() => read(text)).toThrow(advice);
});
