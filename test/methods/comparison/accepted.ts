/** The differences from a release that are deliberate. README.md explains the fields. */
import type { Accepted } from './acceptance.ts';

export const accepted: readonly Accepted[] = [
  {
    when: 'history,versions=old-worker,fault=lost-response|stall|stalled-body|502|503,step=3',
    symptom: /^the state has own=1 instead of nothing$/,
    reason:
      "A Worker of 0.13.0 refuses a revert's idempotency key, and the fault strikes that refusal. The outcome is unknown in both builds, and the client does not resend the revert.",
  },
  {
    when: 'rate-guard,fault=lost-reply,lasts=route|always',
    example: 'step=3',
    symptom: /^the state has (k=101; )?(own=1; )?rate\/a\/fixed-#\/ann=4 \(expires\) instead of /,
    reason:
      'A guarded write now has an idempotency key, so it survives a lost reply. The program gets as far as its guarded read, which fails with the same error.',
  },
  {
    when: 'touch,timeout=call-2s,tenant=implicit,past=restored,data=upgraded,settings=three-members,router=new,client=stale,link=slow,fault=502,lasts=always',
    symptom: /^not-quorate \(unknown\) became no-answer \(unknown\)$/,
    reason:
      'Both builds send the same three attempts. The last 502 arrives just before the timeout in one, and just after it in the other. The outcome is unknown in both.',
  },
  {
    when: 'rate-guard,link=slow,fault=lost-response,lasts=always',
    example: 'rival=yes,settings=three-members,router=new,client=new',
    symptom: /^unreachable \(unknown\) became no-answer \(unknown\)$/,
    reason:
      'A guarded write now has an idempotency key, so it is resent until its timeout. The outcome is unknown in both builds, and the state is the same.',
  },
];
