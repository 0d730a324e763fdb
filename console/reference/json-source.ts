import { compact } from '../pages/keys/text/json.ts';

/**
 * A JavaScript expression for a JSON request body. An object literal is easier to read, but it would
 * round large numbers and drop a field named `__proto__`. Such a body stays a string.
 */
export function jsonSource(body: string): string {
  return survivesParsing(body) && !body.includes('"__proto__"')
    ? `JSON.stringify(${body.replaceAll('\n', '\n  ')})`
    : JSON.stringify(body);
}

function survivesParsing(body: string): boolean {
  try {
    return JSON.stringify(JSON.parse(body)) === compact(body);
  } catch {
    return false;
  }
}
