// @module-tag nightly
/** Large responses are encoded in pieces, without further copies of the whole. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect, onTestFinished, test, vi } from 'vitest';
import { sendCounted } from '../../../src/common/memory/send.ts';
import { RequestMemory } from '../../../src/router/http/request-memory.ts';
import { inProcess } from '../../client/in-process.ts';

setFlagsFromString('--expose-gc');
const collectGarbage = runInNewContext('gc') as () => void;

function liveBytes(): number {
  // Some buffers take two collections.
  collectGarbage();
  collectGarbage();
  const { heapUsed, external } = process.memoryUsage();
  return heapUsed + external;
}

test.each(['json', 'x-ndjson'])('a list in %s adds one copy to the reply', async (type) => {
  const { db, fetch } = inProcess();
  const values = [...'abcdefgh'].map((letter) => letter.repeat(500_000));
  for (const [n, value] of values.entries()) await db.put(`k${n}`, value);
  let [withReply, withResponse] = [Number.NaN, Number.NaN];
  const { holdReply } = RequestMemory.prototype;
  const spy = vi.spyOn(RequestMemory.prototype, 'holdReply');
  spy.mockImplementation(function (this: RequestMemory, bytes) {
    if (bytes > 0) withReply = liveBytes();
    holdReply.call(this, bytes);
  });
  // The peak lasts only until the handler returns, so sampling from outside would miss it.
  class MeasuringStream extends TransformStream {
    constructor() {
      super();
      withResponse = liveBytes();
    }
  }
  vi.stubGlobal('FixedLengthStream', MeasuringStream);
  onTestFinished(() => {
    spy.mockRestore();
    vi.unstubAllGlobals();
  });
  const headers = { accept: `application/${type}` };
  const text = await (await fetch('http://a/v1/kv?prefix=k', { headers })).text();
  expect((withResponse - withReply) / text.length).toBeLessThan(1.5);
  const lines = text
    .trimEnd()
    .split('\n')
    .map((line) => JSON.parse(line));
  expect(type === 'json' ? lines[0].items : lines).toMatchObject(
    values.map((value) => ({ value })),
  );
});

test.each(['', 'a'])('no character after %j is split between two pieces', async (start) => {
  const text = start + '😀'.repeat(300_000);
  const sent = await new Response(sendCounted(text, 'responses', undefined)).text();
  expect(sent === text).toBe(true);
});
