/** The differences from a release that are deliberate. README.md explains the fields. */
import type { Accepted } from './acceptance.ts';

export const accepted: readonly Accepted[] = [
  {
    when: 'increment|*,fault=429',
    example: 'lasts=always',
    symptom: /became not-quorate \(unknown\)/,
    reason:
      'A gateway may return 429 after it has forwarded a write. The outcome is unknown, so only a write with an idempotency key is retried.',
  },
  {
    when: 'rate-limit,past=restored,opening=store-id,router=stale,fault=lost-reply|stall',
    example: 'step=2',
    symptom: /became commit-timeout \(unknown\)|^the state has/,
    reason:
      'A router with an old ID no longer refuses the first request. All requests are transactions, so the fault strikes the next one.',
  },
  {
    when: 'http-if-match,rival=yes,past=restored,opening=store-id,router=stale',
    example: 'client=new',
    symptom: /^503 not-ready \(not-applied\) became 412 /,
    reason:
      'A router with an old ID no longer refuses the first request, so the program gets as far as its conflict with the rival.',
  },
  {
    when: 'increment|*,past=restored|name-reused,router=stale,fault=lost-response|stall|stalled-body|502|503,lasts=route|always',
    symptom: /^the state has/,
    reason:
      'A router with an old ID refuses the first attempt, and every response is lost. The outcome is unknown in both builds, but `once` now lets the client retry.',
  },
  {
    when: 'lock-handle|elect,fault=stall|stalled-body|lost-response|lost-request,lasts=route|always',
    example: 'rival=yes,step=5',
    symptom: /^the state has nothing instead of locks\//,
    reason:
      'With `once`, the client retries a write until its timeout, by which time the lock has expired.',
  },
  {
    when: 'unstorage-writes,credential=jwt-users|api-tokens,fault=stalled-body|stall',
    example: 'step=2',
    symptom: /^\[\] became/,
    reason:
      "A watch reconnects when the token's user changes, so it gets the events that its stalled stream has withheld.",
  },
  {
    when: 'put|*,tenant=default,past=restored|name-reused,credential=api-token|api-tokens,router=stale|new,versions=old-worker',
    symptom: /became unauthenticated/,
    reason:
      'The replaced `default` of 0.12.0 refuses an idempotent write with a newer token, and `once` is now the default.',
  },
  {
    when: 'http-once|*,tenant=default,past=restored|name-reused,credential=api-tokens|api-token|logins,router=stale|new',
    example: 'client=new',
    symptom: /unauthenticated \([\w-]+\) became /,
    reason:
      'A replaced `default` now reports its deletion instead of refusing a newer token, so the write gets further.',
  },
  {
    when: 'touch|*,tenant=default,past=name-reused|restored,credential=jwt-users|jwts',
    example: 'fault=stall',
    symptom: /\(unknown\) became unauthenticated \(unknown\)/,
    reason:
      'Both builds reject a JWT with a generated ID on a path without a tenant. With `once`, the client retries, and so learns of that.',
  },
  {
    when: 'update,headers=dropped|id-dropped,fault=429|lost-request|404,lasts=route|always',
    example: 'step=2',
    symptom: /^the state has|^a success became not-quorate/,
    reason:
      'Both requests of `update` are now transactions, so a lasting fault of that route strikes at another step.',
  },
  {
    when: 'update,headers=id-dropped|dropped,timeout=call-2s,link=slow',
    example: 'size=large,rival=yes,tenant=default,past=name-reused,router=stale',
    symptom: /^the state has/,
    reason: '`update` sends other requests, so a short timeout ends it at another step.',
  },
  {
    when: 'admin-erase|*,versions=old-worker,fault=stalled-body|stall|lost-response|lost-reply|502|503',
    example: 'client=new',
    symptom: /became tenant-exists \(unknown\)/,
    reason:
      'The client refuses an existing tenant, and a server of 0.12.0 cannot tell that the first attempt has created it.',
  },
  {
    when: 'admin-erase,timeout=attempt-1s|call-2s,link=slow',
    example: 'settings=three-members,client=new',
    symptom: /became \[true,/,
    reason:
      'An erasure now also looks for possible copies, so with little time it returns 202 and finishes in the background.',
  },
  {
    when: 'workers-kv,size=large',
    symptom: /^the state has (k.metadata=\{[^ ]+),"head":#\} instead of \1\}$/,
    reason: "The metadata of a large value also has a checksum of the value's start, for lists.",
  },
];
