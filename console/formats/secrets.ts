/**
 * Decides what stays hidden until the user reveals it. This protects against onlookers and screen
 * sharing. It is not access control: the browser has the values.
 */
import { formatOf, kindInEnvelope, type Value } from './format.ts';

export const mask = '••••••••';

const word =
  'secret|password|passwd|pwd|passphrase|(?<![a-z])pass|token|credentials?|' +
  '(?:api|access|account|private|secret|signing|encryption|master|ssh|tls) ?key|id (?:rsa|ecdsa|ed25519)';
const inKey = new RegExp(`(?:${word})s?\\d*(?: |$)`);
/** The HTTP headers count only as fields, because a key such as `authorization/policy` is no secret. */
const endsField = new RegExp(`(?:${word}|authorization|cookie)$`);

/** `key` alone is too common, so it counts only after another word, and not in the usual terms for identifiers. */
const endsInKey =
  /[a-z\d] (?<!\b(?:public|foreign|sort|partition|range|row|object|cache|idempotency|routing|topology|label) )key$/;

/** `db/adminPassword` becomes `db admin password`. */
const wordsOf = (name: string): string =>
  name
    .replace(/([a-z\d])([A-Z])/g, '$1 $2')
    .toLowerCase()
    .replace(/[^a-z\d]+/g, ' ');

export const isSecretKey = (name: string): boolean =>
  inKey.test(wordsOf(name)) ||
  (/_key$/i.test(name) && endsInKey.test(wordsOf(name))) ||
  /\.(key|pem|p12|pfx|env)$/i.test(name);

/** Only the end of a field's name counts, because `secretName` and `token_url` are not secrets. */
export const isSecretField = (name: string): boolean =>
  endsField.test(wordsOf(name)) || endsInKey.test(wordsOf(name));

const hasPrivateKey = (text: string): boolean => /-----BEGIN [A-Z ]*PRIVATE KEY/.test(text);

/** A reference to a Secret has the same `kind`, but no data. */
const hasSecretManifest = (text: string): boolean =>
  /\bkind[\\"]*\s*:\s*[\\"']*Secret\b/.test(text) && /\b(data|stringData)[\\"]*\s*:/.test(text);

/** Whether a text is hidden as a whole, whatever its name. */
export const isSecretText = (text: string): boolean =>
  hasPrivateKey(text) || hasSecretManifest(text);

const decoder = new TextDecoder();

/** Whether nothing of the value is shown. A readable Secret shows everything except its data. */
export function isWhollySecret(value: Value): boolean {
  const format = formatOf(value);
  if (value.size === 0 || format.type === 'encrypted') return false;
  if (format.type === 'kubernetes') return format.kind !== 'Secret' && isSecretKey(value.name);
  if (isSecretKey(value.name)) return true;
  const { text, bytes } = value;
  if (!bytes) return false;
  return kindInEnvelope(bytes) === 'Secret' || isSecretText(text ?? decoder.decode(bytes));
}

const jsonToken = /("[^"\\]*(?:\\.[^"\\]*)*"?)(\s*:)?|[[\]{}]|-?\d[\d.eE+-]*|true|false|null/g;
/** A line of a YAML, INI, properties or .env file, with the lines of a YAML block after it. */
const setting =
  /^(([ \t]*)(?:- |export )?(\w[\w.-]*)[ \t]*[:=][ \t]*)([|>][+-]?(?:\r?\n\2[ \t].*)+|\S.*)/gm;
/** What follows a host's colon is a port in a web URL with a path, and in any URL with parameters. */
const port = /(?<=(?:http|ws)s?:\/\/[^\s:/]*:)\d+[/?#,;]|\d+(?:[/,][^\s"@?;]*)?[?;][\w.-]+=/.source;
/** A password may contain `@` and `/`, so it ends at the URL's last `@`. */
const urlPassword = new RegExp(`(://[^\\s:/@"[]*:)(?!${port})(?:(?!://)[^\\s"])+@`, 'g');
/** An address without a scheme, such as `user:password@tcp(host)/db` or `user:password@host:3306`. */
const addressPassword =
  /((?<![^\s"'=])[\w.-]{1,64}:)(?!\/\/)(?:(?!:\/\/)[^\s"]){1,256}@(?=[\w.-]*(?:[(/]|:\d{1,5}\b))/g;
/** The credentials of an HTTP header, wherever it is quoted, and a bearer token under any name. */
const headerCredentials =
  /((?:authorization[\\"']*[:=][ \\"']*(?:basic|token)|(?:^|["':=] ?)bearer) )[^\s"'\\]+/gi;
const parameterName = `(?:${word.replaceAll(' ', '[ _-]')})`;
const urlParameter = new RegExp(`([?&][\\w.-]{0,64}${parameterName}=)[^\\s&"]+`, 'gi');
/** A part of a connection string, such as `Password=x` in `Server=db;Password=x;`. */
const connectionParameter = new RegExp(
  `([;" ][\\w.-]{0,64}${parameterName} ?= ?)(?!true\\b|false\\b)(?:\\{[^}\\n]*\\}|'[^'\\n]*'|\\\\?"[^",}\\n][^"\\n]*"|[^;"\\r\\n]+)`,
  'gi',
);

/** Masks secret fields and settings, and the passwords in URLs and connection strings. The text may be cut off. */
export function maskText(text: string): string {
  const masked = maskSettings(/^\s*[[{]/.test(text) ? maskJson(text) : text);
  return masked
    .replace(urlPassword, `$1${mask}@`)
    .replace(addressPassword, `$1${mask}@`)
    .replace(headerCredentials, `$1${mask}`)
    .replace(urlParameter, `$1${mask}`)
    .replace(connectionParameter, `$1${mask}`);
}

function maskJson(text: string): string {
  let lastName = '';
  // Above 0 inside a secret object or array, such as `"tokens": [...]`.
  let depth = 0;
  return text.replace(jsonToken, (token, quoted?: string, colon?: string) => {
    const name = lastName;
    lastName = quoted && colon ? quoted.slice(1, -1) : '';
    if (colon || /^(""|true|false|null)$/.test(token)) return token;
    if (quoted || /\d/.test(token)) return depth > 0 || isSecretField(name) ? `"${mask}"` : token;
    if (token === ']' || token === '}') depth = Math.max(0, depth - 1);
    else if (depth > 0 || isSecretField(name.replace(/s$/, ''))) depth++;
    return token;
  });
}

function maskSettings(text: string): string {
  return text.replace(setting, (all, start: string, _, name: string, value: string) => {
    if (isSecretField(name) && !/^(true|false|null|""|'')$/.test(value)) return start + mask;
    return value.includes('\n') ? start + value.replace(/\n.*/g, maskSettings) : all;
  });
}
