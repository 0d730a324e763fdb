/**
 * If-Match and If-None-Match. The entity tag of a key is the revision of its last change in quotes,
 * so a list of tags becomes a list of revisions. A tag of any other form never was one of ours and
 * matches no key: a client may have it from another server, and curl sends `""` before it has any.
 *
 * A weak tag (W/"42") counts as the strong one: a proxy that compresses makes tags weak, but the
 * number still names exactly one version of the value.
 */
import { Refusal } from './problems.ts';

/** A list may be empty: a condition on tags that were never ours. */
export type Condition = '*' | readonly bigint[] | null;

const tagsMax = 16;
const tag = /(?:W\/)?"([^"]*)"/gi;
const ourTag = /^[1-9]\d{0,15}$/;

export function readCondition(request: Request, header: 'if-match' | 'if-none-match'): Condition {
  const text = request.headers.get(header);
  if (text === null) return null;
  if (text.trim() === '*') return '*';
  const tags = [...text.matchAll(tag)].map(([, inner = '']) => inner);
  if (tags.length > tagsMax) {
    throw new Refusal('bad-request', `${header} contains more than ${tagsMax} entity tags`);
  }
  // "*" means any version. Taken as a tag, it would let If-None-Match overwrite a key.
  if (tags.length === 0 || tags.includes('*') || /[^\s,]/.test(text.replace(tag, ''))) {
    throw new Refusal(
      'bad-request',
      `${header} must contain quoted revisions, such as "42", or an unquoted *`,
    );
  }
  return tags.filter((one) => ourTag.test(one)).map(BigInt);
}

/** Whether a key whose last change is `revision` (null: there is no such key) is in `condition`. */
export function matches(condition: '*' | readonly bigint[], revision: bigint | null): boolean {
  if (revision === null) return false;
  return condition === '*' || condition.includes(revision);
}

export function etag(revision: bigint | number): string {
  return `"${revision}"`;
}
