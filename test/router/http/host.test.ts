/** Validation of the Host header. */

import { expect, test } from 'vitest';
import { createRouter } from '../../support/router.ts';
import { fakeMembers, useColdIsolate } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

useColdIsolate();

const app = createRouter();

/** Builds the request as workerd does, by concatenating the Host header and the path. */
async function send(host: string, path: string) {
  const fake = fakeMembers(new RealLeader().script);
  const request = new Request('http://x/', { headers: { host } });
  Object.defineProperty(request, 'url', { value: `http://${host}${path}` });
  const response = await app.fetch(request, fake.env);
  return { status: response.status, text: await response.text(), calls: fake.sent.length };
}

test.each(['name/t/victim/v1/kv/a#', 'name?', 'a b', 'user@name', 'name\\t', 'name:99999', '[::1'])(
  'the Host header cannot change the path: %s is a bad request',
  async (host) => {
    const rest = await send(host, '/t/mine/v1/kv/a');
    expect(rest).toMatchObject({ status: 400, calls: 0 });
    expect(JSON.parse(rest.text)).toMatchObject({ code: 'bad-request' });
    const version = await send(host, '/version');
    expect(version.status).toBe(400);
    expect(JSON.parse(version.text)).toMatchObject({ code: 3 });
  },
);

test.each(['name', 'name.example:2379', '127.0.0.1:80', '[::1]:2379', 'under_score'])(
  'a valid host is accepted with or without a port: %s',
  async (host) => {
    expect((await send(host, '/version')).status).toBe(200);
  },
);
