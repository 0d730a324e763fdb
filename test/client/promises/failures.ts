/** Every way in which a request can fail, as in docs/reference/client-reference.md. */
import { hang, lost, problem, type Responder, refused } from '../fake.ts';

export const page =
  (status: number, headers: HeadersInit = {}): Responder =>
  () =>
    new Response('<p>Back soon', { status, headers });

export const thrown =
  (cause: object): Responder =>
  () =>
    Promise.reject(new TypeError('fetch failed', { cause }));

const brokenBody: Responder = () =>
  new Response(new ReadableStream({ pull: (to) => to.error(new Error('terminated')) }));

type Row = readonly [name: string, respond: Responder, code: RegExp];

const pages = (...statuses: number[]) =>
  statuses.map((status): Row => [`a gateway's ${status}`, page(status), /^not-quorate$/]);
const own = (status: number, code: string, more = {}): Row => [
  code,
  problem(status, code, more),
  new RegExp(`^${code}$`),
];
const redirect = (status: number, location: string): Row => [
  `a ${status} to ${location}`,
  page(status, { location }),
  /^not-quorate$/,
];
const network = (cause: object): Row => [JSON.stringify(cause), thrown(cause), /^unreachable$/];

const group = (traits: { isTransient: boolean; mayBeApplied: boolean }, rows: Row[]) =>
  rows.map(([name, respond, code]) => ({ name, respond, code, ...traits }));

export const failures = [
  ...group({ isTransient: true, mayBeApplied: false }, [
    ['a refused connection', refused, /^unreachable$/],
    network({ code: 'EAI_AGAIN' }),
    network({ message: 'client error (Connect)' }),
    own(429, 'rate-limited'),
    own(503, 'no-leader'),
    own(503, 'not-ready', { creating: true }),
    own(507, 'disk-full', { retryable: true }),
  ]),
  ...group({ isTransient: true, mayBeApplied: true }, [
    ['a lost connection', lost, /^unreachable$/],
    ['a broken body', brokenBody, /^unreachable$/],
    ['no response', hang, /^no-answer$/],
    ["a gateway's 504", page(504), /^(commit|request)-timeout$/],
    network({ errors: [{ syscall: 'connect' }, { syscall: 'read' }] }),
    ...pages(429, 500, 502, 503, 521),
  ]),
  ...group({ isTransient: false, mayBeApplied: false }, [
    network({ code: 'ENOTFOUND' }),
    own(400, 'bad-request'),
    own(401, 'unauthenticated'),
    own(403, 'tenant-suspended'),
    own(507, 'space-quota'),
    redirect(301, 'https://new.example/v1/kv/a'),
    ...pages(401, 403, 404, 413),
  ]),
  ...group({ isTransient: false, mayBeApplied: true }, [
    redirect(302, 'https://status.example/down'),
    redirect(303, 'https://new.example/v1/kv/a'),
    ...pages(200, 408, 499),
  ]),
];

/** Returns the error with which a call fails. */
export const errorOf = (call: Promise<unknown>) =>
  call.then(
    () => Promise.reject(new Error('the call has succeeded')),
    (error) => error,
  );
