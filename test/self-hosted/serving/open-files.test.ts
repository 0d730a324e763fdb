/** Which connections a node admits, by the files that its workerd has open. */

import { EventEmitter } from 'node:events';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { FileUse } from '../../../etcd/node/bridge/common/local-server.ts';
import { OpenFiles } from '../../../self-hosted/node/serving/open-files.ts';

/** workerd opens `filesEach` for a connection, but only once it has accepted it. */
async function nodeWith(otherFiles: number, filesEach = 2) {
  const files = new OpenFiles(1_000, () => {});
  const state = { open: otherFiles, waiting: 0, reported: -1 };
  const workerd = {
    async accepted() {
      state.open += filesEach * state.waiting;
      state.waiting = 0;
    },
    openFiles: () => state.open,
    async report({ spare }: { spare: number }) {
      state.reported = spare;
      return true;
    },
  };
  await files.watch(workerd, new Promise<void>((end) => onTestFinished(() => end())));
  const open = () => {
    state.waiting += 1;
    return new EventEmitter();
  };
  const admitted = async (use: FileUse) => {
    const burst = Array.from({ length: 600 }, () => files.connect(use, open));
    return (await Promise.allSettled(burst)).filter(({ status }) => status === 'fulfilled').length;
  };
  return { files, state, admitted };
}

it.each([2, 4])('a burst of connections with %i files each leaves the reserve', async (each) => {
  const { state, admitted } = await nodeWith(40, each);
  expect(await admitted('lasting')).toBe(800 / each);
  expect(state).toEqual({ open: 840, waiting: 0, reported: 0 });
});

it('brief calls get a part of the reserve', async () => {
  const { admitted } = await nodeWith(40);
  await admitted('lasting');
  expect(await admitted('brief')).toBe(8);
});

it('vital calls take turns on a few connections of the reserve', async () => {
  const { files, admitted } = await nodeWith(40);
  await admitted('lasting');
  const opened: EventEmitter[] = [];
  const open = () => opened[opened.push(new EventEmitter()) - 1] as EventEmitter;
  const calls = Array.from({ length: 100 }, () => files.connect('vital', open));
  expect(opened).toHaveLength(12);
  for (const call of calls) (await call).emit('close');
  expect(opened).toHaveLength(100);
});

it('databases that were opened since the last count leave room for the admitted connections', async () => {
  const { state, admitted } = await nodeWith(40);
  state.open = 950;
  expect(await admitted('lasting')).toBe(12);
});

it('nothing connects to a workerd that has no files left', async () => {
  const { state, admitted } = await nodeWith(998);
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const vital = admitted('vital');
  vi.advanceTimersByTime(3_000);
  expect([await vital, state.reported]).toEqual([0, -1]);
});

it('a node whose databases have taken the spare files still serves a few clients', async () => {
  expect(await (await nodeWith(880)).admitted('lasting')).toBe(16);
});

it('the oldest silent clients make room, and admitted ones stay', async () => {
  const { files } = await nodeWith(40);
  const evicted: number[] = [];
  const add = (n: number) => files.addClient(new EventEmitter(), () => evicted.push(n));
  add(0)();
  for (let n = 1; n < 938; n += 1) add(n);
  expect(evicted).toEqual([1, 2]);
  expect(files.hasOwnRoom()).toBe(true);
});
