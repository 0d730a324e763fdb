// @module-tag long
/** An implicit tenant's group stays open while it is being adopted, although its record is `creating`. */
import { afterEach, expect, test } from 'vitest';
import { Deployment, hour, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { Operator, scenario } from './operator.ts';

afterEach(restoreClock);

const path = '/admin/tenants/acme';
const setup = { nodes: 0, vars: { MEMBERS: '1', REPLACE_AFTER: 'off' } };

/** Repeats the adoption with a router that crashes one call later each time, until the record exists. */
async function interruptAdoption(run: Operator): Promise<void> {
  const site = 1;
  for (let calls = 0; !run.ledger.current('acme').record; calls += 1) {
    run.fleet.crashRouterLater(site, calls);
    await run.send('PUT', path, { adopt: true }, { site });
  }
  expect(run.ledger.current('acme').record?.tenant.state).toBe('creating');
}

/** Returns a function that writes with a token of the implicit tenant. */
async function createImplicit(run: Operator) {
  await run.create('acme');
  const { token } = await run.ok('POST', '/t/acme/v1/tokens', { scope: 'write' });
  return (value: number) => run.send('PUT', '/v1/kv/k', value, { token });
}

for (const query of ['', '?purge=1'])
  scenario(`its name is free only once DELETE${query} has closed its group`, setup, async (run) => {
    const { fleet } = run;
    const write = await createImplicit(run);
    await run.restartWith({ OPEN_TENANTS: 'false' });
    await interruptAdoption(run);
    fleet.blocks.add({ how: 'refuse', affects: (id) => id === 'acme' });
    expect((await run.send('DELETE', path + query)).status).toBe(202);
    const refusal = await run.send('PUT', path, {});
    expect(refusal.json).toMatchObject({ detail: expect.stringContaining('is not free yet') });
    fleet.blocks.clear();
    await run.ok('PUT', path, {});
    expect((await write(2)).outcome).toBe('failed');
  });

scenario('it gets a final backup after its deletion', setup, async (run) => {
  const write = await createImplicit(run);
  await interruptAdoption(run);
  const { revision } = await write(2);
  await run.ok('DELETE', path);
  await run.fleet.sleep(72 * hour);
  expect(run.fleet.bucket.names('acme/').join()).toContain(`.r${revision}.`);
});

scenario('it serves again after an undeletion', setup, async (run) => {
  const write = await createImplicit(run);
  await interruptAdoption(run);
  await write(2);
  await run.ok('DELETE', path);
  expect(await run.ok('POST', `${path}/undelete`, { id: 'acme' })).toMatchObject({
    state: 'active',
  });
  await run.fleet.sleep(minute);
  expect((await run.ok('GET', '/t/acme/v1/kv/k')).value).toBe('2');
  expect((await write(3)).outcome).toBe('ok');
});

test('a round of backups saves it, and a restore of the deployment brings it back', async () => {
  const run = new Operator(
    1,
    { nodes: 0, vars: { ...setup.vars, OPEN_TENANTS: 'true' } },
    () => {},
  );
  const { fleet } = run;
  const backUpDuringAdoption = async () => {
    const write = await createImplicit(run);
    await interruptAdoption(run);
    await write(2);
    await run.ok('POST', '/admin/backups');
    await fleet.sleep(20_000);
  };
  await fleet.world.settle(backUpDuringAdoption());
  expect(run.ledger.current('acme').record?.tenant.state).toBe('creating');
  const next = new Deployment(fleet.bucket, {}, fleet);
  await next.restore();
  expect(await next.must('GET', path)).toMatchObject({ state: 'active' });
  expect(await next.keysOf('acme')).toMatchObject([{ value: btoa('2') }]);
});
