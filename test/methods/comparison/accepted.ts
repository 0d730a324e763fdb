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
];
