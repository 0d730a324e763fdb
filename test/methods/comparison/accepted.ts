/** The differences from a release that are deliberate. README.md explains the fields. */
import type { Accepted } from './acceptance.ts';

export const accepted: readonly Accepted[] = [
  {
    releases: ['0.7.0', '0.8.0'],
    when: 'better-auth,credential=api-tokens|jwt-users,fault=lost-response|lost-reply|delay|stall|stalled-body|502|503,step=3',
    symptom: /^\[null,(.*) became \["0",\1$/,
    reason: 'The release repeats getAndDelete as another caller, and loses the value.',
  },
  {
    releases: ['0.7.0'],
    when: 'update,rival=yes,timeout=call-2s',
    example: 'size=large,link=slow',
    symptom: /^no-answer \(\S+\) became precondition-failed \(not-applied\)$/,
    reason: 'After a conflict, update starts no write that is likely to run out of time.',
  },
  {
    releases: ['0.7.0'],
    when: 'update,rival=yes,timeout=call-2s,fault=delay,step=2',
    symptom: /^a success became precondition-failed \(not-applied\)$/,
    reason:
      'The lost write took longer than the time that is left. As in 0.8.0, update prefers a known outcome.',
  },
  {
    releases: ['0.7.0'],
    when: 'update,past=restored|name-reused,headers=id-dropped,fault=lost-response|lost-request|stall|stalled-body|502|503,step=2',
    symptom: /became tenant-replaced \(unknown\)$/,
    reason:
      "If only the ID's header is missing, the response looks like a first tenant's. As in 0.8.0, update does not omit its check.",
  },
  {
    releases: ['0.7.0'],
    when: 'update,timeout=call-2s,past=restored|name-reused,headers=dropped,link=slow',
    example: 'fault=502,step=2',
    symptom: /became tenant-replaced \(unknown\)$/,
    reason: 'Without time to read the tenant ID first, update guesses it, as in 0.8.0.',
  },
  {
    releases: ['0.8.0'],
    when: 'put|workers-kv,size=large,past=restored|name-reused,settings=standalone,router=new,fault=lost-response|stall|stalled-body|502|503|302|401|404',
    symptom: /^the state has k=100000 bytes(; k\Wmetadata\S+)? instead of k=0$/,
    reason:
      'Version 0.8.0 refuses the first large put after a restart, and the fault prevents its retry.',
  },
  {
    releases: ['0.8.0'],
    when: 'etcd-txn,size=large,past=restored|name-reused,settings=standalone,router=new,fault=lost-reply,lasts=route',
    example: 'client=new',
    symptom: /^the state has k=100000 bytes instead of gone=0; k=0$/,
    reason:
      'Version 0.8.0 refuses the first large transaction after a restart, so the program ends a step earlier.',
  },
  {
    releases: ['0.7.0'],
    when: 'http-status,settings=standalone,router=new,client=new,fault=lost-reply',
    symptom: /^a success became 503 no-leader \(not-applied\)$/,
    reason:
      'A new router of 0.7.0 queries the only member twice, which hides one lost reply. Version 0.8.0 reports it too.',
  },
  {
    releases: ['0.7.0'],
    when: 'watch,fault=404|302,lasts=always',
    symptom: /^not-quorate \(not-applied\) became a hang$/,
    reason: 'Since 0.8.0, a watch outlasts a gateway that refuses every request.',
  },
  {
    releases: ['0.7.0'],
    when: 'unstorage-writes,fault=404|302,step=2,lasts=once',
    symptom: /^\[\] became \["update a","update d","remove b","remove c"\]$/,
    reason: "Since 0.8.0, a gateway's error page does not end the driver's watch.",
  },
  {
    releases: ['0.7.0'],
    when: 'elect,fault=404|302,lasts=always|route',
    symptom: /^not-quorate \(\S+\) became a hang$/,
    reason: "Since 0.8.0, a candidate outlasts a gateway's error page.",
  },
  {
    releases: ['0.7.0'],
    when: 'lock|lock-wait|lock-handle,rival=yes,fault=404|302,lasts=always',
    example: 'step=3',
    symptom: /^not-quorate \(\S+\) became (a hang|lock-held \(not-applied\))$/,
    reason: "Since 0.8.0, a queued waiter outlasts a gateway's error page until its `wait` ends.",
  },
];
