/** No write ignores If-Match or If-None-Match. */

import { expect, test } from 'vitest';
import { adminRoutes } from '../../../src/router/admin/table.ts';
import { routes } from '../../../src/router/rest/table.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from '../watch/group.ts';

test.each(['if-match', 'if-none-match'] as const)(
  'every write that cannot apply %s refuses it',
  async (name) => {
    const env = { ...new Group().env, API_TOKEN: 'secret' };
    const writes = [...routes, ...adminRoutes].filter(
      ({ method, headers }) => method !== 'GET' && !headers?.includes(name),
    );
    expect(writes.map(({ path }) => path)).toEqual(
      expect.arrayContaining(['/v1/txn', '/v1/revert', '/v1/increment/{+key}']),
    );
    for (const { method, path } of writes) {
      const init = { method, headers: { [name]: '"1"', authorization: 'Bearer secret' } };
      const response = await createRouter().request(path.replace(/\{.*?\}/g, '1'), init, env);
      expect(await response.json(), `${method} ${path}`).toMatchObject({
        status: 400,
        detail: expect.stringContaining(`cannot apply the ${name} header`),
      });
    }
  },
);
