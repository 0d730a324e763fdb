/** What `npm start` prints. */
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { stripVTControlCharacters } from 'node:util';

/** Wrangler compares the generated types with its entry point, which is not the one in wrangler.toml. */
const noise =
  /^(Your Worker has access to|Binding +Resource|env\.\w+ .* local *$|⎔ Starting local|❓ Your types might|\[wrangler:info\] GET \/dev\/ready )/;

/**
 * Prints Wrangler's standard output without its table of variables and the readiness probes. Errors and warnings go
 * to its standard error, which is never filtered.
 */
export function printWithoutNoise(output: Readable): void {
  // A script may close its pipe once it has read that the server is ready.
  process.stdout.on('error', () => {});
  let wasNoise = false;
  createInterface({ input: output }).on('line', (line) => {
    if (line !== '') wasNoise = noise.test(stripVTControlCharacters(line));
    if (!wasNoise) console.log(line);
  });
}

/** `token` is empty unless the server accepts a generated token. */
export function welcome(url: string, token: string, hasConsole: boolean, isOpen: boolean): string {
  const header = isOpen ? '' : ' -H "Authorization: Bearer $QUORATE_API_TOKEN"';
  // A browser does not send a URL's fragment, so the token stays out of the request log.
  const link = hasConsole ? `open ${url}/console/#/tenants/?token=${token} or ` : '';
  const browse = hasConsole ? `Browse your keys at ${url}/console/ and read` : 'Read';
  const manage = `
To manage tenants, ${link}run:

  curl '${url}/admin/tenants?include=all' -H 'Authorization: Bearer ${token}'
`;
  return `
Quorate is listening on ${url}. Try:

  curl -X PUT ${url}/v1/kv/greeting -d hello${header}
  curl ${url}/v1/kv/greeting${header}

${browse} the documentation at ${url}/docs
${token && manage}`;
}
