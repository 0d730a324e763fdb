import { env, exports } from 'cloudflare:workers';
import { openTenant } from 'quorate/worker';
import { expect, it } from 'vitest';

it('counts each visit', async () => {
  await openTenant(env, 'default').put('visits', 6);
  const response = await exports.default.fetch('http://localhost/');
  expect(await response.json()).toEqual({ visits: 7 });
});
