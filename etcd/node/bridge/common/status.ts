/**
 * The errors of calls. Each has a gRPC code and etcd's message, and comes from the service or from
 * the bridge itself.
 */
import {
  type EtcdErrorName,
  etcdErrors,
  GrpcCode,
} from '../../../../src/common/protocol/errors.ts';
import { maxMessageBytes } from '../../../../src/common/protocol/limits.ts';

export class CallFailed extends Error {
  override readonly name = 'CallFailed';
  readonly code: GrpcCode;

  constructor(code: GrpcCode, message: string) {
    super(message);
    this.code = code;
  }
}

/** The target is not a Quorate service, or does not admit this bridge. */
export class TargetUnusable extends CallFailed {}

const codes: ReadonlySet<number> = new Set(Object.values(GrpcCode));

/**
 * etcd's gateway returns these errors for protobuf, which it does not support. The service never
 * does, because the bridge sends it no JSON.
 */
const jsonParseErrors = /^(?:invalid character |json: |unexpected EOF$)/;

/**
 * Returns the error in a JSON body of the service. Any other body means that the target is not the
 * service.
 */
export function failureOf(httpStatus: number, body: Uint8Array): CallFailed {
  const reported = parse(new TextDecoder().decode(body));
  if (reported !== null && !jsonParseErrors.test(reported.message)) return reported;
  // The service returns 504 only for this error, and Cloudflare's edge replaces the body of a 504.
  if (httpStatus === 504) return deadlineExceeded();
  // The response comes from a proxy that is overloaded or cannot reach the service.
  if (httpStatus >= 500 || httpStatus === 429)
    return new CallFailed(GrpcCode.Unavailable, `the target responded with status ${httpStatus}`);
  const detail = httpStatus === 403 ? certificateRefusalIn(body) : null;
  if (detail === null) return notQuorate(`with status ${httpStatus}`);
  return new TargetUnusable(
    GrpcCode.Unknown,
    `the target responded with status 403 (${detail}); check the bridge's --target-cert and --target-key`,
  );
}

/** The reason in a response of refusals.ts. */
function certificateRefusalIn(body: Uint8Array): string | null {
  try {
    const { title, detail } = JSON.parse(new TextDecoder().decode(body));
    return /certificate/i.test(title) ? String(detail).replace('quorate bridge: ', '') : null;
  } catch {
    return null;
  }
}

/** An error that clients do not retry. */
export const notQuorate = (how: string) =>
  new TargetUnusable(
    GrpcCode.Unknown,
    `the target responded ${how}: is --target the URL of a Quorate service?`,
  );

function parse(text: string): CallFailed | null {
  try {
    const body = JSON.parse(text) as { error?: unknown; code?: unknown; message?: unknown };
    const reported = (typeof body.error === 'object' ? body.error : body) as typeof body | null;
    const { code, message } = reported ?? {};
    if (typeof code !== 'number' || typeof message !== 'string' || !codes.has(code)) return null;
    if (message === unmarshalMessage) return unmarshalError();
    return new CallFailed(code as GrpcCode, message);
  } catch {
    return null;
  }
}

/** The service's error for an invalid message. The service derives its code from HTTP. */
const unmarshalMessage = 'grpc: error unmarshalling request';
/** gRPC's own servers return the same error. */
export const unmarshalError = () => new CallFailed(GrpcCode.Internal, unmarshalMessage);

/** Uses gRPC's message, as the service does. */
export function tooLarge(size: number): CallFailed {
  const why = `grpc: received message larger than max (${size} vs. ${maxMessageBytes})`;
  return new CallFailed(GrpcCode.ResourceExhausted, why);
}

const noConnectionMessage = 'there is no connection available';
/**
 * Nothing was sent. clientv3 resends a write only if it gets exactly this message, so the message
 * cannot include the cause. The bridge logs the cause.
 */
export const noConnection = () => new CallFailed(GrpcCode.Unavailable, noConnectionMessage);
/** The error for streams, whose clients check the code and reconnect elsewhere. */
export const unreachable = (why: string) =>
  new CallFailed(GrpcCode.Unavailable, `${noConnectionMessage}: ${why}`);
/** The write may have taken effect. */
export const outcomeUnknown = () => etcdFailure('OutcomeUnknown');
export const canceled = () => new CallFailed(GrpcCode.Canceled, 'context canceled');
export const deadlineExceeded = () => etcdFailure('DeadlineExceeded');
export const noLeader = () => etcdFailure('NoLeader');

/** Whether `error` is the etcd error with this name. */
export function isEtcdError(error: unknown, name: EtcdErrorName): boolean {
  return error instanceof CallFailed && error.message === etcdErrors[name].message;
}

function etcdFailure(name: EtcdErrorName): CallFailed {
  const { code, message } = etcdErrors[name];
  return new CallFailed(code, message);
}
