/** Strips HTTP's `Bearer` prefix from a token, if it has one. */
export function withoutBearer(text: string): string {
  return /^bearer /i.test(text) ? text.slice('bearer '.length) : text;
}
