/** The decoding of Kubernetes objects and other protobuf values, and the masking of secrets. */
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { formatOf, type KubernetesFormat, type Value } from '../../console/formats/format.ts';
import {
  changesOf,
  type KubernetesObject,
  objectOf,
  yamlOf,
} from '../../console/formats/kubernetes.ts';
import { isSecretKey, isWhollySecret, mask, maskText } from '../../console/formats/secrets.ts';
import {
  readSample,
  recordedValue,
  samplePassword,
  storedValue,
} from '../support/kubernetes-sample.ts';

const sample = readSample();
const versions = (key: string) =>
  sample.filter((entry) => entry.key === `/registry/${key}`).map(recordedValue);
const decoded = (value: Value | undefined) =>
  objectOf(formatOf(value as Value) as KubernetesFormat) as KubernetesObject;
const json = (object: object) =>
  decoded(
    storedValue(
      'a',
      JSON.stringify({ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'a' }, ...object }),
    ),
  );
const field = (number: number, ...parts: (Uint8Array | string)[]) =>
  new BinaryWriter()
    .tag(number, WireType.LengthDelimited)
    .bytes(Buffer.concat(parts.map((part) => Buffer.from(part))))
    .finish();
const envelope = (kind: string, ...body: Uint8Array[]) =>
  storedValue(
    'a',
    Buffer.concat([
      Buffer.from('k8s\0'),
      field(1, field(1, 'v1'), field(2, kind)),
      field(2, ...body),
    ]),
  );
const nested = (depth: number): Uint8Array =>
  depth === 0 ? Uint8Array.of(8, 1) : field(1, nested(depth - 1));

test('recorded objects are shown as the API server returned them', { tags: 'long' }, () => {
  expect(new Set(sample.map(({ object }) => object.kind)).size).toBeGreaterThan(25);
  for (const { revision, object, ...stored } of sample) {
    const options = { resourceVersion: revision, hasManagedFields: true };
    const yaml = yamlOf(decoded(recordedValue(stored)).revealed, options);
    expect(parse(yaml, { version: '1.1' }), stored.key).toEqual(object);
  }
});

test('the start of a value is enough for its kind, namespace and name', () => {
  const [whole] = versions('deployments/shop/web') as [Value];
  const start = { ...whole, bytes: whole.bytes?.subarray(0, 100) ?? null };
  expect(formatOf(start)).toMatchObject({ kind: 'Deployment', namespace: 'shop', name: 'web' });
});

test('a new image is the only change of its revision', () => {
  const [from, to] = versions('deployments/shop/web').map(decoded) as [
    KubernetesObject,
    KubernetesObject,
  ];
  expect(changesOf(from, to, false)).toMatchObject([
    {
      label: 'image',
      from: expect.stringMatching(/web:v1$/),
      to: expect.stringMatching(/web:v2$/),
    },
  ]);
});

test('inserting a list item does not change the others', () => {
  const [a, b] = [{ name: 'a' }, { name: 'b' }];
  expect(changesOf(json({ spec: [b] }), json({ spec: [a, b] }), false)).toMatchObject([
    { label: 'a', from: null },
  ]);
});

test('unknown kinds and fields are shown by number', () => {
  const value = envelope('Gadget', field(1, field(1, 'x'), field(99, 'new')), field(2, nested(0)));
  expect(decoded(value).revealed).toMatchObject({
    metadata: { name: 'x', 99: 'new' },
    2: { 1: 1 },
  });
});

test('64-bit integers in a custom resource stay exact', () => {
  const text = '{"apiVersion":"a/v1","kind":"A","metadata":{"name":"a"},"id":9007199254740993}';
  expect(yamlOf(decoded(storedValue('a', text)).revealed)).toContain('id: 9007199254740993');
});

test('a value is recognized by its content', () => {
  const typeOf = (content: Uint8Array | string) => formatOf(storedValue('a', content)).type;
  expect(typeOf('k8s:enc:aescbc:v1:key1:\x01\x02')).toBe('encrypted');
  expect(typeOf(field(1, 'valid UTF-8'))).toBe('protobuf');
  expect(typeOf(nested(20))).toBe('protobuf');
  for (const text of ['', 'hi', '\x1b[1mbold', '{"kind":"cat"}']) expect(typeOf(text)).toBe('text');
});

test('malformed, deep and huge messages are not decoded', () => {
  const wide = Buffer.alloc(1_000_000, Uint8Array.of(8, 0x80, 1, 0x10, 1));
  for (const bytes of [nested(2_000), wide, Uint8Array.of(0x0a, 0xff, 0xff, 0xff, 0xff, 0x0f)]) {
    expect(formatOf(storedValue('a', bytes)).type).toBe('bytes');
    expect(decoded(envelope('Pod', field(77, nested(40)), bytes))).toBeNull();
  }
  expect(formatOf(storedValue('a', 'k8s\0\x0a\x7f')).type).toBe('bytes');
  const deep = `{"apiVersion":"v1","kind":"A","metadata":{"name":"a"},"a":${'['.repeat(9_000)}${']'.repeat(9_000)}}`;
  expect(decoded(storedValue('a', deep))).toBeNull();
});

test('decoding a corrupted object never throws', { tags: 'long' }, async () => {
  const { bytes, size } = versions('deployments/shop/web')[0] as Value;
  const damage = fc.array(fc.tuple(fc.nat(size - 1), fc.nat(255)), { maxLength: 4 });
  await fc.assert(
    fc.property(damage, (changes) => {
      const copy = Uint8Array.from(bytes ?? []);
      for (const [at, byte] of changes) copy[at] = byte;
      const format = formatOf(storedValue('a', copy));
      const object = format.type === 'kubernetes' ? objectOf(format) : null;
      if (object) expect(yamlOf(object.masked)).toContain('kind:');
    }),
    { numRuns: 50 },
  );
});

test.each(['secrets/shop/db', 'statefulsets/shop/db'])('%s hides its password', (key) => {
  const { revealed, masked } = decoded(versions(key)[0]);
  const password = new RegExp(`${samplePassword}|${btoa(samplePassword)}`);
  expect(yamlOf(revealed)).toMatch(password);
  expect(yamlOf(masked, { hasManagedFields: true })).not.toMatch(password);
});

test('references to secrets are not hidden', () => {
  const { revealed, masked } = decoded(versions('deployments/shop/web')[0]);
  expect(masked).toBe(revealed);
});

test('a change to a Secret names the field but not its values', () => {
  const [from, to] = [
    json({ kind: 'Secret', data: { a: 'b2xk' } }),
    json({ kind: 'Secret', data: { a: 'bmV3', b: 'eA==' } }),
  ];
  expect(changesOf(from, to, false)).toMatchObject([
    { label: 'b', from: null, to: mask },
    { label: 'a', from: null, to: null },
  ]);
  expect(changesOf(from, to, true)[0]).toMatchObject({ from: 'b2xk', to: 'bmV3' });
});

test('a truncated Secret stays hidden', () => {
  const { bytes } = versions('secrets/shop/db')[0] as Value;
  expect(isWhollySecret(storedValue('copy', bytes?.subarray(0, -40) ?? ''))).toBe(true);
});

test('isSecretKey matches only key names that look like secrets', () => {
  const secret = [
    'db/password',
    'app/secrets/x',
    'STRIPE_API_KEY',
    'a/authToken',
    'tls/site.key',
    'ssh/id_rsa',
    'DB_PASS',
    'app/STRIPE_KEY',
    'app/stripe_key',
  ];
  const plain = [
    'config/tokenizer',
    'secretary',
    'keys/a',
    'passwordless',
    'compass',
    'my-key',
    'PUBLIC_KEY',
    'cache_key',
    'authorization/policy',
  ];
  expect([...secret, ...plain].filter(isSecretKey)).toEqual(secret);
});

test('secret fields of JSON are masked, even if the text is cut off', () => {
  expect(maskText('{"token_url":"x","a":["password","b"],"dbPassword": "a\\"b","secret":"cu')).toBe(
    `{"token_url":"x","a":["password","b"],"dbPassword": "${mask}","secret":"${mask}"`,
  );
});

test('a secret number is masked, and the value after a secret flag is not', () => {
  expect(maskText('{"password":123456,"port":80,"a":[{"token":true},1]}')).toBe(
    `{"password":"${mask}","port":80,"a":[{"token":true},1]}`,
  );
});

test.each([
  '{"tokens":["hunter2"],"a":"shown"}',
  '{"credentials":{"db":{"pass":"hunter2"}},"a":"shown"}',
  '{"url":"postgres://ann:hunter2@db/shown"}',
  'redis://:hunter2@shown:6379',
  'postgres://u:p@ss/hunter2@db/shown',
  'postgres://u:123/hunter2@db/shown',
  'postgres://shown:5432/db?password=p@hunter2',
  'jdbc:sqlserver://shown:1433;password=p@hunter2',
  'u:hunter2@tcp(h)/shown',
  'DSN=u:p@ss:hunter2@unix(/run/db.sock)/shown',
  '{"dsn":"u:hunter2@/shown"}',
  'u:hunter2@shown:3306',
  '{"stripe_key":"hunter2","sort_key":"shown"}',
  '{"stripeKey":"hunter2","key":"shown"}',
  'stripe_key: hunter2\npublic_key: shown',
  '{"Authorization": "Bearer hunter2","Accept":"shown"}',
  '{"auth":"Bearer hunter2","a":"shown"}',
  'Cookie: id=hunter2\nAccept: shown',
  "curl -H 'Authorization: Basic hunter2' shown",
  'jdbc:postgresql://h/db?password=hunter2&a=shown',
  'Server=db;Password=a hunter2;Database=shown',
  'AccountName=shown;AccountKey=hunter2==;',
  'Server=db;Pwd="a;hunter2";Database=shown',
  'Server=db;Pwd={a;hunter2};Database=shown',
  'host=shown password=hunter2',
  '{"dsn":"Password=hunter2;Server=shown"}',
  'STRIPE_KEY=hunter2\nDB_PASS=hunter2\nA=shown',
  'export DB_PASSWORD=hunter2\r\nA=shown',
  '[db]\npassword = hunter2\nhost = shown',
  'db:\n  password: |\n    hunter2\n  host: shown',
  'file: |\n  password: hunter2\n  host: shown',
])('%j hides only its password', (text) => {
  const inConfigMap = yamlOf(json({ kind: 'ConfigMap', data: { a: text } }).masked);
  for (const shown of [maskText(text), inConfigMap]) {
    expect(shown).not.toContain('hunter2');
    expect(shown).toContain('shown');
  }
});

test('ordinary settings and URLs are not masked', () => {
  const text = 'secretName: db\nmountToken: false\nurl: http://db:5432/a@b\nkind: Secret';
  expect(maskText(text)).toBe(text);
  expect(isWhollySecret(storedValue('a', text))).toBe(false);
});

test.each([
  'mailto:ann@example.com',
  'image: nginx:1.27@sha256:0123456789abcdef',
  'https://example.com:8443/@ann/posts',
  'postgres://db:5432/shop?user=ann@example.com',
])('%j is not mistaken for a password', (text) => {
  expect(maskText(text)).toBe(text);
});

test('a Secret or a private key is hidden inside any other value', () => {
  const secret = { apiVersion: 'v1', data: { a: 'hunter2' }, kind: 'Secret' };
  const texts = [
    'apiVersion: v1\ndata:\n  a: hunter2\nkind: Secret',
    JSON.stringify({ kind: 'List', items: [secret] }),
    '-----BEGIN EC PRIVATE KEY-----\nhunter2',
  ];
  for (const text of texts)
    for (const content of [text, field(1, Uint8Array.of(0xff), text)])
      expect(isWhollySecret(storedValue('a', content))).toBe(true);
  for (const manifest of [secret, ...texts])
    expect(yamlOf(json({ spec: { manifest } }).masked)).not.toContain('hunter2');
});

test('an envelope without readable metadata is shown as bytes', { tags: 'long' }, () => {
  expect(formatOf(envelope('Gadget', nested(100))).type).toBe('bytes');
});
