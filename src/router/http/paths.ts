/**
 * Normalizes paths as Go's mux does in front of etcd's gateway. A redirect removes empty, `.` and
 * `..` segments, and then percent-encoded letters are decoded. This happens only if no route
 * matches the original path. `/v1` is excluded, because its keys are bytes.
 */
export type NormalizedPath =
  /** The path is already normalized, and no route matches it. */
  | { readonly kind: 'none' }
  | { readonly kind: 'malformed' }
  | { readonly kind: 'elsewhere'; readonly path: string }
  | { readonly kind: 'decoded'; readonly path: string };

/** Every route matches this pattern, so other decoded paths need no second attempt. */
const plainPath = /^[\w/.-]*$/;

export function normalizePath(path: string): NormalizedPath {
  if (/%(?![0-9a-f]{2})/i.test(path)) return { kind: 'malformed' };
  const clean = cleaned(path);
  if (clean !== path) return { kind: 'elsewhere', path: clean };
  if (!path.includes('%')) return { kind: 'none' };
  const decoded = path.replaceAll(/%([0-9a-f]{2})/gi, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  // The decoded path is not cleaned again, so `%2e%2e` matches no route.
  return plainPath.test(decoded) && cleaned(decoded) === decoded
    ? { kind: 'decoded', path: decoded }
    : { kind: 'none' };
}

function cleaned(path: string): string {
  const kept: string[] = [];
  const segments = path.split('/');
  for (const segment of segments)
    if (segment === '..') kept.pop();
    else if (segment !== '' && segment !== '.') kept.push(segment);
  const last = segments.at(-1) ?? '';
  const hasTrailingSlash = kept.length > 0 && (last === '' || last === '.' || last === '..');
  return `/${kept.join('/')}${hasTrailingSlash ? '/' : ''}`;
}

/** The path below `/v3/` that serves several calls at once. */
export const batchPath = 'batch';
