/** Files in an S3 bucket, or in any service with the same protocol, such as R2 or SeaweedFS. */

import { base64Encode } from '@bufbuild/protobuf/wire';
import { md5 } from '@noble/hashes/legacy.js';
import { AwsClient } from 'aws4fetch';
import { NotSent } from '../common/protocol/not-sent.ts';
import { spelled } from '../common/settings/variable-names.ts';
import { type File, type Files, type ListLimit, reasonOf, StorageError } from './files.ts';
import { readWithRetries, withRetries } from './retry.ts';

/** The names that the AWS tools use. */
export const s3Variables = [
  ...(['AWS_ACCESS_KEY_ID', 'AWS_SECRET_ACCESS_KEY', 'AWS_SESSION_TOKEN'] as const),
  ...(['AWS_REGION', 'AWS_DEFAULT_REGION', 'AWS_ENDPOINT_URL', 'AWS_ENDPOINT_URL_S3'] as const),
] as const;
export type S3Variables = {
  readonly [Name in (typeof s3Variables)[number]]?: string;
};

interface Location {
  readonly bucketUrl: string;
  /** Precedes every file name. It ends with a slash unless it is empty. */
  readonly prefix: string;
  /** The endpoint seems to name the bucket already, as the URL in R2's dashboard does. */
  readonly repeatsBucket: boolean;
}

interface Network {
  fetch(request: Request): Promise<Response>;
}

/** The limit for the response headers. A large body may take longer. */
const responseMs = 60_000;

const transientStatuses = new Set([408, 429, 500, 502, 503, 504]);
/** S3 sends these with status 400 or 409. */
const transientCodes = new Set([
  'RequestTimeout',
  'BadDigest',
  'IncompleteBody',
  'OperationAborted',
]);

export const isS3 = (address: string) => address.startsWith('s3://');

/** Throws if the address or the endpoint is invalid. */
export function locationOf(address: string, variables: S3Variables): Location {
  const [, bucket, path = ''] = /^s3:\/\/([\w.-]+)(?:\/(.*))?$/.exec(address) ?? [];
  if (bucket === undefined)
    throw new Error(`${address} is not a valid S3 address; use the form s3://bucket/prefix`);
  const endpoint =
    endpointOf(variables) || `https://s3.${regionOf(variables) || 'us-east-1'}.amazonaws.com`;
  if (!URL.canParse(endpoint) || !/^https?:$/.test(new URL(endpoint).protocol))
    throw new Error(`${spelled('AWS_ENDPOINT_URL')}=${endpoint} is not an http or https URL`);
  const base = endpoint.replace(/\/+$/, '');
  const { hostname, pathname } = new URL(base);
  const folders = path.split('/').filter((part) => part !== '');
  return {
    bucketUrl: `${base}/${bucket}`,
    prefix: folders.map((folder) => `${folder}/`).join(''),
    repeatsBucket: pathname.endsWith(`/${bucket}`) || hostname.startsWith(`${bucket}.`),
  };
}

/** A value that was piped into `wrangler secret put`, or read from a file, may end with a newline. */
const trimmed = (value = '') => value.trim();

export const endpointOf = (variables: S3Variables) =>
  trimmed(variables.AWS_ENDPOINT_URL_S3) || trimmed(variables.AWS_ENDPOINT_URL);

const regionOf = (variables: S3Variables) =>
  trimmed(variables.AWS_REGION) || trimmed(variables.AWS_DEFAULT_REGION);

export class S3Files implements Files {
  keepsVersions = false;
  private readonly client: AwsClient;
  private readonly location: Location;
  private readonly network: Network;

  /** Throws if the address is invalid or a variable is missing. */
  constructor(address: string, variables: S3Variables, network: Network = globalThis) {
    const accessKeyId = trimmed(variables.AWS_ACCESS_KEY_ID);
    const secretAccessKey = trimmed(variables.AWS_SECRET_ACCESS_KEY);
    if (!accessKeyId || !secretAccessKey)
      throw new Error(
        `${address} requires ${spelled('AWS_ACCESS_KEY_ID')} and ${spelled('AWS_SECRET_ACCESS_KEY')}`,
      );
    const sessionToken = trimmed(variables.AWS_SESSION_TOKEN);
    const region = regionOf(variables);
    this.location = locationOf(address, variables);
    this.network = network;
    this.client = new AwsClient({
      accessKeyId,
      secretAccessKey,
      service: 's3',
      ...(region && { region }),
      ...(sessionToken && { sessionToken }),
    });
  }

  /** Without `page`, returns all files or throws, because retention must never act on a partial listing. */
  async list(folder: string, start = '', page?: ListLimit): Promise<File[]> {
    const { bucketUrl, prefix } = this.location;
    const wanted = encodeURIComponent(`${prefix}${folder && `${folder}/`}${start}`);
    const first = `${bucketUrl}?list-type=2&prefix=${wanted}`;
    const found = new Map<string, File>();
    const requested = new Set<string>();
    // A server that ignores `start-after` returns more files than needed, but the same ones in the end.
    const from = page?.after ? `&start-after=${encodeURIComponent(prefix + page.after)}` : '';
    for (let url = first + from; !requested.has(url);) {
      requested.add(url);
      const xml = await withRetries(() => this.listPage(url));
      let lastKey = '';
      for (const [, entry = ''] of xml.matchAll(/<Contents>(.*?)<\/Contents>/gs)) {
        lastKey = textOf(entry, 'Key');
        const name = lastKey.slice(prefix.length);
        found.set(name, { name, bytes: Number(textOf(entry, 'Size')) });
      }
      const token = encodeURIComponent(textOf(xml, 'NextContinuationToken'));
      const isTruncated = textOf(xml, 'IsTruncated');
      const isAtEnd = isTruncated === 'false' || (isTruncated === '' && token === '');
      if (isAtEnd || page?.isEnough([...found.values()])) return [...found.values()];
      // A server that only implements version 1 of the listing sends no token and expects `marker`.
      const position = /<KeyCount>/.test(xml) ? ['start-after'] : ['start-after', 'marker'];
      const after = position.map((name) => `&${name}=${encodeURIComponent(lastKey)}`).join('');
      url = token === '' ? first + after : `${first}&continuation-token=${token}`;
    }
    throw new StorageError(`GET ${first}: the listing is truncated and cannot be continued`);
  }

  read(name: string): AsyncIterable<Uint8Array> {
    return readWithRetries(() => this.download(this.urlOf(name)));
  }

  /** A bucket with Object Lock requires a checksum. Content-MD5 is the one that all providers accept. */
  async write(name: string, data: Uint8Array): Promise<void> {
    const headers = { 'content-md5': base64Encode(md5(data)) };
    const init = { headers, body: data as Uint8Array<ArrayBuffer> };
    const { body } = await withRetries(() => this.request('PUT', this.urlOf(name), init));
    await body?.cancel();
  }

  async remove(names: readonly string[]): Promise<void> {
    for (const name of names) {
      const { body, headers } = await withRetries(() => this.request('DELETE', this.urlOf(name)));
      this.keepsVersions ||= headers.get('x-amz-delete-marker') === 'true';
      await body?.cancel();
    }
  }

  private urlOf(name: string): string {
    const { bucketUrl, prefix } = this.location;
    return `${bucketUrl}/${`${prefix}${name}`.split('/').map(encodeURIComponent).join('/')}`;
  }

  private async listPage(url: string): Promise<string> {
    const response = await this.request('GET', url);
    const xml = await response.text().catch((error) => {
      throw networkError('GET', url, error);
    });
    if (/<\/ListBucketResult>|<ListBucketResult[^>]*\/>/.test(xml)) return xml;
    if (xml.includes('<ListBucketResult'))
      throw new StorageError(`GET ${url}: the listing was cut off`, true);
    throw new StorageError(
      `GET ${url}: the response is not a bucket listing; check ${spelled('AWS_ENDPOINT_URL')}`,
    );
  }

  private async *download(url: string): AsyncGenerator<Uint8Array> {
    const { body } = await this.request('GET', url);
    try {
      if (body !== null) yield* body as unknown as AsyncIterable<Uint8Array>;
    } catch (error) {
      throw networkError('GET', url, error);
    }
  }

  private async request(method: string, url: string, init: RequestInit = {}): Promise<Response> {
    const timeout = new AbortController();
    const onTimeout = () => timeout.abort(new Error(`no response within ${responseMs / 1_000} s`));
    const timer = setTimeout(onTimeout, responseMs);
    try {
      // A signature is only valid for one host, so a redirect is reported and not followed.
      const options = { ...init, method, redirect: 'manual', signal: timeout.signal } as const;
      const response = await this.network.fetch(await this.client.sign(url, options));
      // S3 returns 204 for a key that is already gone, but Google Cloud Storage returns 404.
      if (response.ok || (method === 'DELETE' && response.status === 404)) return response;
      throw await this.refusal(method, url, response);
    } catch (error) {
      throw error instanceof StorageError ? error : networkError(method, url, error);
    } finally {
      clearTimeout(timer);
    }
  }

  private async refusal(method: string, url: string, response: Response): Promise<StorageError> {
    const { status, headers } = response;
    const xml = await response.text();
    const code = textOf(xml, 'Code');
    const reason = [code, textOf(xml, 'Message')].filter(Boolean).join(': ');
    const region = headers.get('x-amz-bucket-region') ?? textOf(xml, 'Region');
    const notes = [`${method} ${url}: status ${status} ${reason}`.trimEnd()];
    if (region && (status === 301 || status === 400))
      notes.push(`set ${spelled('AWS_REGION')}=${region}`);
    if (status === 404 && this.location.repeatsBucket)
      notes.push(`${spelled('AWS_ENDPOINT_URL')} must not include the bucket's name`);
    const isTransient = transientStatuses.has(status) || transientCodes.has(code);
    return new StorageError(notes.join('; '), isTransient);
  }
}

function networkError(method: string, url: string, error: unknown): StorageError {
  const reason = reasonOf(error);
  // workerd writes a TLS failure to its log, and gives the Worker only "internal error".
  const mayBeTls = url.startsWith('https:') && /certificate|internal error/i.test(reason);
  const advice = mayBeTls ? '; if the endpoint uses a private CA, set QUORATE_AWS_CA_BUNDLE' : '';
  const message = `${method} ${url}: ${reason}${advice}`;
  return new StorageError(message, !/certificate/i.test(reason), !(error instanceof NotSent));
}

const entities: Readonly<Record<string, string>> = {
  lt: '<',
  gt: '>',
  quot: '"',
  apos: "'",
  amp: '&',
};

/** The text of the first element with this name, or '' if there is none. */
function textOf(xml: string, element: string): string {
  const [, text = ''] = new RegExp(`<${element}>([^<]*)</${element}>`).exec(xml) ?? [];
  return text.replaceAll(/&(?:#(\d+|x[\da-f]+)|(\w+));/gi, (entity, number, name) =>
    number ? String.fromCodePoint(Number(`0${number}`)) : (entities[name] ?? entity),
  );
}
