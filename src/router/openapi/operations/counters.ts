/** Counters and deadlines. */
import type { Operations } from './common.ts';

const touched = {
  created: false,
  lease: '1179845920000041327',
  expires_at: '2026-12-28T12:00:00.000Z',
  ttl: 1800,
};

export const counterOperations: Operations = {
  'POST /v1/increment/{+key}': {
    text: 'Increment a counter. With `ttl` and `max`, the key is a rate limit window.',
    isHarmless: true,
    problems: ['not-an-integer', 'counter-overflow', 'space-quota', 'bad-key-encoding'],
    client: `const { value, exceeded } = await db.increment('visits', { by: 2, max: 100 });`,
    path: '/v1/increment/visits',
    body: { by: 2, max: 100 },
    response: { value: 2, exceeded: false, created: true, resets_in_ms: null, revision: 11 },
  },
  'POST /v1/increment': {
    text: 'Increment a counter with a binary key. Use `key64` for a key that cannot appear in a URL path.',
    isHarmless: true,
    problems: ['not-an-integer', 'counter-overflow', 'space-quota', 'range-required'],
    path: '/v1/increment?key64=Lg',
    body: { by: -1 },
    response: { value: -1, exceeded: false, created: true, resets_in_ms: null, revision: 12 },
  },
  'POST /v1/touch/{+key}': {
    text: 'Give a key a new TTL. The key keeps its value, and gets a new revision.',
    problems: ['key-not-found', 'space-quota', 'bad-key-encoding'],
    client: `await db.touch('visits', { ttl: '30m' });`,
    path: '/v1/touch/visits',
    body: { ttl: '30m' },
    response: { revision: 13, ...touched },
  },
  'POST /v1/touch': {
    text: 'Give a binary key a new TTL. Use `key64` for a key that cannot appear in a URL path.',
    problems: ['key-not-found', 'space-quota', 'range-required'],
    path: '/v1/touch?key64=Lg',
    body: { ttl: '30m' },
    response: { revision: 14, ...touched },
  },
};
