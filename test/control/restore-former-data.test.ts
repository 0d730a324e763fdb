// @module-tag nightly
/** A purge of replaced data does not erase the customer, but a purge of the last successor does. */
import { describe, expect, test } from 'vitest';
import { Bucket, Deployment } from '../sim/disaster.ts';
import { captureLog, create, deployed, listed, put, read } from './recovery.ts';

captureLog();

const acme = '/admin/tenants/acme';

/** Backs up `acme` with the value `acme`, and then runs the steps. `at` is a time before them. */
async function lostAfter(names: string) {
  const lost = await deployed(['acme', 'other']);
  await lost.backUp();
  const at = new Date(lost.world.now).toISOString();
  const [backup] = lost.bucket.names('acme/');
  const former: string[] = [];
  const steps: Record<string, () => Promise<unknown>> = {
    async replace() {
      former.push((await lost.must('GET', acme)).id);
      await lost.must('POST', `${acme}/restore`, { backup, replace: true });
      await put(lost, 'acme', 'successor');
    },
    'purge former': () => lost.must('DELETE', `${acme}?purge=1&id=${former.shift()}`),
    'back up': () => lost.must('POST', '/admin/backups').then(() => lost.world.pass(20_000)),
    delete: () => lost.must('DELETE', acme),
    erase: () => lost.must('DELETE', `${acme}?purge=1`),
    reuse: () => create(lost, 'acme', 'another customer'),
  };
  for (const name of names.split(', ')) {
    await lost.world.pass(2_000);
    await (steps[name] ?? expect.unreachable)();
  }
  await lost.world.pass(2_000);
  const nextWith = (isKept: (file: string) => boolean) =>
    new Deployment(new Bucket([...lost.bucket.objects].filter(([file]) => isKept(file))), {}, lost);
  return { at, nextWith };
}

const all = () => true;
/** Version 0.7.0 writes only the markers that name a group. */
const released = (file: string) => !/^_deleted\/.*\.g\./.test(file);

async function expectRestore(next: Deployment, options: object, value: string | 404) {
  const { items } = await next.must('POST', '/admin/restore', { ...options, dry_run: true });
  expect(JSON.stringify(items).includes('--revive acme')).toBe(value === 404);
  expect(await next.restore(options)).toMatchObject({ incomplete: false });
  expect(await read(next, 'acme')).toBe(value);
}

describe.each([
  ['this version', all],
  ['0.7.0', released],
])('a restore to an earlier time, with the markers of %s', (_, isKept) => {
  test.each([
    ['replace, purge former, back up', 'acme'],
    ['replace, back up, purge former', 'acme'],
    ['replace, back up, replace, purge former, purge former, back up', 'acme'],
    ['replace, back up, delete, purge former, back up', 'acme'],
    ['replace, purge former, back up, erase', 404],
    ['replace, purge former, erase, back up', 404],
    ['replace, back up, erase, purge former', 404],
    ['replace, purge former, replace, back up, erase, back up', 404],
    ['replace, purge former, erase, reuse, back up', 404],
  ] as const)('%s: %s', async (steps, value) => {
    const { at, nextWith } = await lostAfter(steps);
    await expectRestore(nextWith(isKept), { at }, value);
  });
});

test.each([
  ['replace, purge former', 'acme'],
  ['replace, replace, purge former, purge former', 'acme'],
  ['replace, purge former, erase', 404],
  ['replace, purge former, replace, erase', 404],
] as const)('a deployment is lost before its next backup; %s: %s', async (steps, value) => {
  const { nextWith } = await lostAfter(steps);
  await expectRestore(nextWith(all), {}, value);
});

test.each([
  ['replace, back up, purge former', 'acme'],
  ['replace, back up, purge former, erase', 404],
])('a restore to an earlier time without a registry; %s: %s', async (steps, value) => {
  const { at, nextWith } = await lostAfter(steps);
  const next = nextWith((file) => !file.startsWith('_registry'));
  await next.restore({ at, without_registry: true });
  expect(await read(next, 'acme')).toBe(value);
});

test.each(['listed', 'unlisted'])(
  'purged data does not return beside its %s successor',
  async (kind) => {
    const { at, nextWith } = await lostAfter(
      kind === 'listed' ? 'replace, back up, purge former' : 'replace, purge former, back up',
    );
    const isLater = (file: string) =>
      file.startsWith('_registry/') && file > `_registry/${at.slice(0, 19).replaceAll(':', '')}~`;
    const next = nextWith((file) => kind === 'listed' || !isLater(file));
    for (const _run of [1, 2]) {
      await next.restore();
      expect(await read(next, 'acme')).toBe('successor');
      expect(await listed(next, '?state=deleted')).toEqual([]);
    }
  },
);
