/** A member saves its changes when it goes idle, but not between the appends of a busy tenant. */
import { afterEach, expect, it, vi } from 'vitest';
import { nodeLoad } from '../../self-hosted/common/node-load.ts';
import { IdleSaver } from '../../src/node-do/member/idle-saver.ts';
import type { Platform } from '../../src/node-do/platform.ts';

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
});

function start() {
  vi.useFakeTimers();
  const platform = {
    now: () => Date.now(),
    yieldTurn: (ms = 0) => new Promise((resolve) => setTimeout(resolve, ms)),
    load: nodeLoad,
  } as unknown as Platform;
  const member = {
    core: { lastIndex: 0 },
    machine: { unsaved: 0 },
    isStopped: false,
    refusal: null,
  };
  const saveForIdle = vi.fn(() => {
    member.machine.unsaved = 0;
  });
  const storage = { lacksCommitNote: false, saveForIdle, saveCommitNote: () => {} };
  const saver = new IdleSaver(platform, member as never, storage, (write) => write());
  return { member, saver, saveForIdle };
}

it('saves once when a load begins and once after it ends', async () => {
  const { member, saver, saveForIdle } = start();
  for (let entry = 0; entry < 100; entry += 1) {
    member.core.lastIndex += 1;
    member.machine.unsaved += 20;
    saver.saveIfDue();
    await vi.advanceTimersByTimeAsync(50);
  }
  expect(saveForIdle).toHaveBeenCalledTimes(1);
  await vi.advanceTimersByTimeAsync(200);
  expect([saveForIdle.mock.calls.length, member.machine.unsaved, vi.getTimerCount()]).toEqual([
    2, 0, 0,
  ]);
});

it('on a busy node, saves only after the writes have paused for a few seconds', async () => {
  const { member, saver, saveForIdle } = start();
  vi.spyOn(nodeLoad(), 'isBusy', 'get').mockReturnValue(true);
  for (let entry = 0; entry < 10; entry += 1) {
    member.core.lastIndex += 1;
    member.machine.unsaved += 20;
    saver.saveIfDue();
    await vi.advanceTimersByTimeAsync(2_000);
  }
  expect(saveForIdle).not.toHaveBeenCalled();
  await vi.advanceTimersByTimeAsync(10_000);
  expect([saveForIdle.mock.calls.length, vi.getTimerCount()]).toEqual([1, 0]);
});

it('saves soon after its node has stopped being busy', async () => {
  const { member, saver, saveForIdle } = start();
  const busy = vi.spyOn(nodeLoad(), 'isBusy', 'get').mockReturnValue(true);
  member.machine.unsaved = 20;
  saver.saveIfDue();
  busy.mockRestore();
  await vi.advanceTimersByTimeAsync(600);
  expect(saveForIdle).toHaveBeenCalledOnce();
});
