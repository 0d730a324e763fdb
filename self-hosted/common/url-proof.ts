/**
 * A node without the cluster secret proves that it listens at its peer URL before it gets the secret. It sends a
 * random string with its request, and serves the string's hash at that URL, where the other node fetches it. Anyone
 * can read the hash, but cannot derive the string from it.
 */
import { base64Encode } from '@bufbuild/protobuf/wire';

export const proofPath = '/proof';
export const proofTimeoutMs = 2_000;
/** The status of a response that demands a proof. */
export const proofRequiredStatus = 401;

export async function hashOfProof(proof: string): Promise<string> {
  const hash = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(proof));
  return base64Encode(new Uint8Array(hash));
}

/** Returns null if the caller listens at `url`. `fetchJson` posts to a URL and returns the response's body. */
export async function proofRefusal(
  url: string,
  proof: unknown,
  fetchJson: (url: string) => Promise<unknown>,
): Promise<readonly [status: number, detail: string] | null> {
  if (typeof proof !== 'string')
    return [proofRequiredStatus, `the node must prove that it listens at ${url}`];
  const served = (await fetchJson(url + proofPath).catch(() => null)) as { hash?: unknown } | null;
  if (served?.hash === (await hashOfProof(proof))) return null;
  return [503, `it cannot reach this node at ${url}; check that URL and --listen-peer-urls`];
}
