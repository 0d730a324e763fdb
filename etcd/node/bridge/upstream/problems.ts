/** Why the bridge cannot use a target, worded for its log. */
import { errors } from 'undici';
import { Abandoned, NotConnected } from '../../../../cli/system/agent.ts';
import { cutOffReason } from '../../../../src/common/protocol/serving-check.ts';

export interface TargetProblem {
  readonly cause: string;
  /** Calls and watches in progress may wait forever, although their connections stay open. */
  readonly hangs?: boolean;
  /** The node accepts requests, but cannot serve all of them. */
  readonly responds?: boolean;
}

export const unresponsive: TargetProblem = { cause: 'it does not respond', hangs: true };

export const foreign: TargetProblem = { cause: 'it belongs to another deployment; check --target' };

const causes: readonly (readonly [RegExp, string])[] = [
  [/ECONNREFUSED/, 'connection refused'],
  [/ENOTFOUND|EAI_AGAIN/, 'its host name does not resolve'],
  [/ALERT_CERTIFICATE_REQUIRED/, 'client certificate required; set --target-cert and --target-key'],
  [/ALERT_.*(CERT|UNKNOWN_CA)/, 'it rejected the client certificate in --target-cert'],
  [/SELF_SIGNED|ISSUER|VERIFY/, 'its certificate is signed by an unknown CA; set --target-cacert'],
  [/WRONG_VERSION|PACKET_LENGTH/, 'it does not use TLS; change https: to http: in --target'],
  [/ECONNRESET|EPIPE|UND_ERR_SOCKET/, 'it closed the connection'],
];

/** Whether a failed request shows that the target is unusable. One lost connection does not. */
export function isTargetFault(url: string, error: unknown): boolean {
  if (error instanceof NotConnected) return !(error.cause instanceof Abandoned);
  if (error instanceof errors.HTTPParserError || error instanceof errors.HeadersTimeoutError)
    return true;
  return isHangUp(url, error) || /^ERR_SSL_.*ALERT/.test(String((error as { code?: string }).code));
}

/** With TLS 1.3, a server rejects a client certificate after the handshake, and may not say why. */
function isHangUp(url: string, error: unknown): boolean {
  return (
    url.startsWith('https:') && error instanceof errors.SocketError && !error.socket?.bytesRead
  );
}

/** `failure` is the error of a connection to `url`. */
export function problemOf(url: string, failure: unknown): TargetProblem {
  const error = (failure instanceof NotConnected && failure.cause) || failure;
  if (isHangUp(url, error))
    return {
      cause: 'it closed the connection; it may require a client certificate (--target-cert)',
    };
  const { code = '', reason, message } = error as NodeJS.ErrnoException & { reason?: string };
  if (/TIMEOUT|TIMEDOUT|UNREACH|HOSTDOWN/.test(code) || /timed out/.test(message))
    return unresponsive;
  return { cause: causes.find(([codes]) => codes.test(code))?.[1] ?? reason ?? (message || code) };
}

/** Returns null unless the body is that of a failed `/readyz/serving`. */
export function problemOfCheck(body: string): TargetProblem | null {
  const cause = /^\[-\]serving failed: (.*)/.exec(body)?.[1];
  return cause === undefined ? null : { cause, responds: true, hangs: cause === cutOffReason };
}
