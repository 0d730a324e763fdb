import { expect, it } from 'vitest';
import { trimmedVariables } from '../../src/common/settings/trim-settings.ts';
import { fakeMembers, success } from '../router/support/members.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

it('removes line endings and a byte order mark, and nothing else', () => {
  const env = { A: 'a\n', B: '\uFEFFb\r\n\r\n', C: ' c ', D: '{\n}\n', E: '\n', F: 3 };
  expect(trimmedVariables(env)).toEqual({ A: 'a', B: 'b', D: '{\n}', E: '' });
  expect(trimmedVariables(env, /^B/)).toEqual({ B: 'b' });
});

it('does not turn a blank secret into no secret', () => {
  expect(trimmedVariables({ API_TOKEN: '\n', CLUSTER_SECRET: '\r\n' })).toEqual({});
});

it('the Worker accepts its variables and secrets with a line ending', async () => {
  beginIsolate();
  const variables = { OPEN_DEFAULT: 'false\n', API_TOKEN: 'sesame\n', CONSOLE: 'off\r\n' };
  const { env } = fakeMembers((sent) => success(sent), variables);
  const statusOf = async (path: string, token: string) =>
    (await createRouter().request(path, { headers: { authorization: token } }, env)).status;
  expect(await statusOf('/console/', 'Bearer sesame')).toBe(404);
  expect(await statusOf('/console/', 'Bearer wrong')).toBe(401);
});
