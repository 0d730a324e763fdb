/** Reads for browsing a tenant, in cases that need more keys than the tests of /v1 create. */
import { create } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import { CountKeysSchema, SearchKeysSchema } from '../../src/common/gen/browse_pb.js';
import { RangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { drain } from '../../src/kv/reads/range.ts';
import { bytes, compact, del, Machine, set, text } from './support.ts';

const below = (prefix: string) => ({ key: bytes(`${prefix}/`), rangeEnd: bytes(`${prefix}0`) });

test('a count request counts whole intervals until it reaches its work limit', () => {
  const machine = new Machine();
  for (const name of ['a', 'b', 'c'])
    for (let at = 0; at < 200; at += 1) machine.apply(set(`${name}/${at}`));
  const counted = (atMost: number) => {
    const intervals = ['a', 'b', 'c'].map(below);
    const request = create(CountKeysSchema, { intervals });
    const result = drain(machine.machine.browse.count(request, atMost));
    return result.ok && result.response.counts;
  };
  expect([counted(1_000), counted(300), counted(0)]).toEqual([[200, 200, 200], [200, 200], []]);
});

test('counts are correct at old revisions of keys with many versions', () => {
  const machine = new Machine();
  for (let at = 0; at < 300; at += 1) machine.apply(set('a/1'), set('a/2'));
  machine.apply(set('a/3'), del({ key: bytes('a/2') }));
  const at = (revision: bigint) => {
    const request = create(CountKeysSchema, { revision, intervals: [below('a')] });
    const result = drain(machine.machine.browse.count(request));
    return result.ok && [result.response.counts, result.response.modRevisions];
  };
  expect([at(0n), at(2n), at(601n), at(602n)]).toEqual([
    [[2], [602n]],
    [[1], [2n]],
    [[2], [601n]],
    [[3], [602n]],
  ]);
});

test('a list returns Compacted if a compaction runs between two pages', () => {
  const machine = new Machine();
  for (let at = 0; at < 200; at += 1) machine.apply(set(`a/${at}`, 'x'));
  const request = create(RangeRequestSchema, { ...below('a'), revision: 201n });
  const { browse } = machine.machine;
  const pages = browse.list(request, 1, true, machine.machine.newReply());
  while (machine.machine.compactRevision < 0) {
    expect(pages.next().done).toBe(false);
    // The last values are read after the range has ended.
    machine.apply(del(below('a')), compact(202));
    while (machine.machine.compactionPending()) machine.machine.compactStep(1_000);
  }
  expect(drain(pages)).toEqual({ ok: false, error: 'Compacted' });
});

test('a search page ends at its work limit, even without a match', () => {
  const machine = new Machine();
  for (let at = 0; at < 100; at += 1) machine.apply(set(`a/${100 + at}`, at === 50 ? 'port' : ''));
  const pages: (readonly string[])[] = [];
  let key = bytes('a/');
  while (key.length > 0) {
    const request = create(SearchKeysSchema, { key, rangeEnd: bytes('a0'), text: 'port' });
    const { browse } = machine.machine;
    const work = { keys: 30, bytes: 1_000_000 };
    const page = drain(browse.search(request, undefined, machine.machine.newReply(), work));
    if (!page.ok) throw new Error(page.error);
    const { kvs, last } = page.response;
    pages.push(kvs.map((kv) => text(kv.key)));
    key = last ? Uint8Array.of(...last.key, 0) : new Uint8Array();
  }
  expect(pages).toEqual([[], ['a/150'], [], []]);
});
