/** A client for the etcd that is being migrated. After a failure it moves on to the next endpoint. */

import { once } from 'node:events';
import { isIP } from 'node:net';
import { tmpdir } from 'node:os';
import { checkServerIdentity, createSecureContext } from 'node:tls';
import {
  create,
  type DescMessage,
  type DescMethod,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from '@bufbuild/protobuf';
import {
  type CallOptions,
  type ChannelCredentials,
  Client,
  type ClientDuplexStream,
  credentials,
  Metadata,
  type ServiceError,
  status,
} from '@grpc/grpc-js';
import { isDiskFault } from '../../../cli/commands/output.ts';
import { tlsOf } from '../../../cli/commands/transport.ts';
import { hostOf } from '../../../cli/system/host.ts';
import { QuorateError } from '../../../client/index.ts';
import { isQuorateFile } from '../../../src/backup/format.ts';
import { nameOf } from '../../../src/common/etcd/rpcs.ts';
import { Maintenance } from '../../../src/common/gen/maintenance_pb.js';
import type { Event } from '../../../src/common/gen/mvcc_pb.js';
import {
  Auth,
  KV,
  Lease,
  type ResponseHeader,
  Watch,
  WatchResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { etcdErrors } from '../../../src/common/protocol/errors.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import { openScratchFile } from '../etcd-file/files.ts';
import { EtcdSnapshot } from '../etcd-file/read.ts';
import { sourceIsQuorate, sourceUnavailable } from './errors.ts';
import { proxyFor } from './proxy.ts';
import { type EventStream, type Source, SourceCompacted } from './source.ts';
import { findV2Keys, servesQuorateApi, type V2Keys } from './source-http.ts';
import type { SourceOptions } from './source-options.ts';

type Method<Input extends DescMessage, Output extends DescMessage> = DescMethod & {
  readonly input: Input;
  readonly output: Output;
};

interface Connection {
  readonly client: Client;
  readonly metadata: Metadata;
}

const callTimeoutMs = 30_000;
/** How much a watch buffers while the tenant is busy. Beyond that, etcd has to keep the events. */
const bufferedBytesMax = 64 * 1024 * 1024;
/** `take` decodes about this much at a time. */
const takenBytes = 1024 * 1024;
const zero = new Uint8Array(1);
const identity = (data: Buffer) => data;

const channelOptions = {
  // One revision arrives as one message. etcd can split it, but takes quadratic time to do so.
  'grpc.max_receive_message_length': -1,
  'grpc-node.max_session_memory': Number.MAX_SAFE_INTEGER,
  'grpc.keepalive_time_ms': 20_000,
  'grpc.keepalive_timeout_ms': 20_000,
  // A new client must not inherit the reconnect delay of the last one.
  'grpc.use_local_subchannel_pool': 1,
};

/** grpc-js would send an IP address as the TLS server name, which Node.js rejects. */
const noAddressAsName = { 'grpc.ssl_target_name_override': 'etcd' };

const transientCodes: ReadonlySet<number> = new Set([
  status.UNAVAILABLE,
  status.DEADLINE_EXCEEDED,
  status.CANCELLED,
  status.INTERNAL,
  status.RESOURCE_EXHAUSTED,
]);
/** Temporary errors whose code does not show that. */
const transientText =
  /invalid auth token|revision of auth store is old|context (deadline exceeded|canceled)|server stopped|not supported for learner/;
const notRoot = /permission denied|user name is empty/;

export class EtcdSource implements Source {
  readonly name: string;
  private readonly options: SourceOptions;
  private readonly credentials: readonly ChannelCredentials[];
  private connection: Promise<Connection> | null = null;
  private client: Client | null = null;
  private failures = 0;
  /** All responses must come from the cluster that sent the first one. */
  private clusterId: bigint | null = null;

  /** Throws if a certificate cannot be used. */
  constructor(options: SourceOptions) {
    this.options = options;
    this.name = options.endpoints.map(({ origin }) => origin).join();
    this.credentials = options.endpoints.map((url) =>
      url.protocol === 'https:'
        ? credentials.createFromSecureContext(createSecureContext(tlsOf(options)), {
            checkServerIdentity: (_, certificate) =>
              options.skipsVerification ? undefined : checkServerIdentity(hostOf(url), certificate),
            rejectUnauthorized: !options.skipsVerification,
          })
        : credentials.createInsecure(),
    );
  }

  async head() {
    const { header } = await this.call(KV.method.range, { key: zero, countOnly: true });
    return header as ResponseHeader;
  }

  async compactedAbove(revision: bigint): Promise<bigint | null> {
    const oldest = revision > 0n ? revision : 1n;
    try {
      await this.call(KV.method.range, { key: zero, countOnly: true, revision: oldest });
      return null;
    } catch (error) {
      if (!(error instanceof SourceCompacted)) throw error;
    }
    // etcd reports its compact revision only when it cancels a watch.
    const stream = await this.watch(oldest, false);
    try {
      // The first response only confirms the watch.
      for (let count = 0; count < 2; count += 1) await stream.take(callTimeoutMs);
      throw this.unavailable('it did not report its compact revision');
    } catch (error) {
      if (error instanceof SourceCompacted) return error.compactRevision;
      throw error;
    } finally {
      stream.close();
    }
  }

  async snapshot(onProgress: (bytes: number) => void): Promise<EtcdSnapshot> {
    // A snapshot has no cluster ID, so another response on the same connection has to show it.
    await this.head();
    const connection = await this.connect();
    const file = await openScratchFile().catch((error) => {
      throw notStored(error);
    });
    const stream = requestSnapshot(connection);
    try {
      let bytes = 0;
      for await (const data of stream) {
        const blob = blobIn(data);
        if (bytes === 0 && isQuorateFile(blob)) throw sourceIsQuorate(this.name);
        await file.appendFile(blob);
        bytes += blob.length;
        onProgress(bytes);
      }
    } catch (error) {
      stream.on('error', () => {}).cancel();
      await file.close();
      throw isDiskFault(error) ? notStored(error as Error) : this.translateError(error);
    }
    return EtcdSnapshot.open(file);
  }

  /** Reads only the start of a snapshot. If that fails, the download retries or reports it. */
  async sendsQuorateSnapshots(): Promise<boolean> {
    const stream = requestSnapshot(await this.connect(), { deadline: dateMs() + callTimeoutMs });
    try {
      const { value } = await stream[Symbol.asyncIterator]().next();
      return isQuorateFile(blobIn(value));
    } catch {
      return false;
    } finally {
      stream.on('error', () => {}).cancel();
    }
  }

  servesQuorateApi(): Promise<boolean> {
    return servesQuorateApi(this.endpoint, this.options);
  }

  async watch(startRevision: bigint, prevKv: boolean): Promise<EventStream> {
    const { client, metadata } = await this.connect();
    const { watch } = Watch.method;
    const value = { key: zero, rangeEnd: zero, startRevision, prevKv };
    const request = create(watch.input, { requestUnion: { case: 'createRequest', value } });
    const stream = client.makeBidiStreamRequest(nameOf(watch), identity, identity, metadata);
    stream.write(Buffer.from(toBinary(watch.input, request)));
    const buffered = new BufferedStream(stream);
    return {
      take: async (waitMs) => {
        try {
          return (await buffered.take(waitMs)).flatMap((data) => this.eventsIn(data));
        } catch (error) {
          throw this.translateError(error);
        }
      },
      close: () => stream.cancel(),
    };
  }

  keys(key: Uint8Array, revision: bigint, limit: number) {
    return this.call(KV.method.range, { key, rangeEnd: zero, revision, limit: BigInt(limit) });
  }

  async leaseIds(): Promise<bigint[]> {
    // Older versions list the leases of the member that receives the request, so that member must
    // be up to date.
    await this.head();
    return (await this.call(Lease.method.leaseLeases, {})).leases.map(({ ID }) => ID);
  }

  async grantedTtl(ID: bigint): Promise<bigint> {
    return (await this.call(Lease.method.leaseTimeToLive, { ID })).grantedTTL;
  }

  async hasUsersOrRoles(): Promise<boolean> {
    const { users } = await this.call(Auth.method.userList, {});
    return users.length > 0 || (await this.call(Auth.method.roleList, {})).roles.length > 0;
  }

  authStatus() {
    return this.call(Auth.method.authStatus, {}).catch((error) => {
      if ((error.cause as ServiceError | undefined)?.code === status.UNIMPLEMENTED) return null;
      throw error;
    });
  }

  v2Keys(): Promise<V2Keys> {
    return findV2Keys(this.endpoint, this.options);
  }

  close(): void {
    this.client?.close();
    this.client = null;
    this.connection = null;
  }

  private eventsIn(data: Buffer): Event[] {
    const { header, events, canceled, compactRevision, cancelReason } = fromBinary(
      WatchResponseSchema,
      data,
    );
    this.checkCluster(header);
    if (compactRevision > 0n) throw new SourceCompacted(compactRevision);
    if (!canceled) return events;
    // etcd also reports an expired token this way. If it is a real refusal, the next call fails.
    throw this.unavailable(`it canceled the watch: ${cancelReason}`);
  }

  private async call<Input extends DescMessage, Output extends DescMessage>(
    method: Method<Input, Output>,
    request: MessageInitShape<Input>,
  ): Promise<MessageShape<Output>> {
    const { client, metadata } = await this.connect();
    const response = await unary(client, metadata, method, request).catch((error) => {
      throw this.translateError(error);
    });
    this.checkCluster((response as { header?: ResponseHeader }).header);
    return response;
  }

  private checkCluster(header: ResponseHeader | undefined): void {
    if (!header?.clusterId) return;
    this.clusterId ??= header.clusterId;
    if (header.clusterId !== this.clusterId)
      throw new Error(
        `${this.endpoint.origin} belongs to etcd cluster ${header.clusterId.toString(16)}, but the migration follows cluster ${this.clusterId.toString(16)}; check --from`,
      );
  }

  private get endpoint(): URL {
    return this.options.endpoints[this.failures % this.credentials.length] as URL;
  }

  private connect() {
    this.connection ??= this.logIn();
    return this.connection;
  }

  private async logIn() {
    const { hostname, port, protocol } = this.endpoint;
    const address = `dns:${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`;
    const secrets = this.credentials[this.failures % this.credentials.length] as ChannelCredentials;
    const client = new Client(address, secrets, {
      ...channelOptions,
      'grpc.enable_http_proxy': proxyFor(this.endpoint) ? 1 : 0,
      ...(isIP(hostOf(this.endpoint)) && noAddressAsName),
    });
    this.client = client;
    const metadata = new Metadata();
    // A member that is partitioned from its cluster then cancels the watch, instead of leaving it
    // idle.
    metadata.set('hasleader', 'true');
    const { user } = this.options;
    try {
      if (user)
        metadata.set(
          'token',
          (await unary(client, metadata, Auth.method.authenticate, user)).token,
        );
    } catch (error) {
      if ((error as ServiceError).details !== etcdErrors.AuthNotEnabled.message)
        throw this.translateError(error);
    }
    return { client, metadata };
  }

  private translateError(error: unknown): unknown {
    const { code, details } = error as Partial<ServiceError>;
    if (typeof code !== 'number' || details === undefined) return error;
    if (details === etcdErrors.Compacted.message) return new SourceCompacted();
    if (transientCodes.has(code) || transientText.test(details))
      return this.unavailable(reasonIn(details) + adviceFor(details, this.endpoint));
    const advice = notRoot.test(details)
      ? "; a migration needs etcd's root role, so pass --user root"
      : '';
    const message = `etcd at ${this.endpoint.origin} refused the request: ${details}${advice}`;
    return new QuorateError({ code: 'source-refused', message, status: 403, cause: error });
  }

  private unavailable(reason: string): QuorateError {
    const proxy = proxyFor(this.endpoint);
    const route = proxy
      ? ` (through the proxy ${proxy.host}; to connect directly, add ${hostOf(this.endpoint)} to NO_PROXY)`
      : '';
    const message = `etcd at ${this.endpoint.origin} is unavailable: ${reason}${route}`;
    if (this.connection) this.failures += 1;
    this.close();
    return new QuorateError({ code: sourceUnavailable, message, retryable: true });
  }
}

function requestSnapshot({ client, metadata }: Connection, options: CallOptions = {}) {
  const name = nameOf(Maintenance.method.snapshot);
  const empty = Buffer.alloc(0);
  return client.makeServerStreamRequest(name, identity, identity, empty, metadata, options);
}

const blobIn = (data: Buffer) => fromBinary(Maintenance.method.snapshot.output, data).blob;

function notStored({ message }: Error): Error {
  return new Error(
    `cannot store etcd's snapshot in ${tmpdir()} on this machine (${message}); set TMPDIR to a directory with enough space, and run the command again`,
  );
}

/** Removes what grpc-js and OpenSSL add to an error. With a timestamp, every retry would be reported again. */
export function reasonIn(details: string): string {
  return details
    .replace(/\.?\s*Resolution note:.*/s, '')
    .replace(/\s*\(\d{4}-[\d-]+T[\d:.]+Z\)/g, '')
    .replace(/\w+:error:\w+:SSL routines:\w*:([^:]+):.*/s, '$1')
    .replace(/^No connection established\. Last error: (Error: )?/, '');
}

function adviceFor(details: string, { protocol }: URL): string {
  if (/self.signed|unable to verify|local issuer/i.test(details))
    return '; pass its CA certificate with --cacert';
  if (/certificate required|bad certificate/i.test(details))
    return '; pass a client certificate with --cert and --key';
  if (!/No connection established/.test(details) || /ECONNREFUSED/.test(details)) return '';
  return protocol === 'https:'
    ? '; check that it uses TLS, and whether it requires --cert and --key'
    : '; if it uses TLS, start the URL with https:';
}

function unary<Input extends DescMessage, Output extends DescMessage>(
  client: Client,
  metadata: Metadata,
  method: Method<Input, Output>,
  request: MessageInitShape<Input>,
): Promise<MessageShape<Output>> {
  const { input, output }: { input: Input; output: Output } = method;
  const body = Buffer.from(toBinary(input, create(input, request)));
  const options = { deadline: dateMs() + callTimeoutMs };
  return new Promise<Buffer>((resolve, reject) => {
    client.makeUnaryRequest(
      nameOf(method),
      identity,
      identity,
      body,
      metadata,
      options,
      (error, data) => (error ? reject(error) : resolve(data as Buffer)),
    );
  }).then((data) => fromBinary(output, data));
}

/** Reads a stream ahead, up to a limit. Its failure is reported after the messages that came before it. */
class BufferedStream {
  private readonly stream: ClientDuplexStream<Buffer, Buffer>;
  private readonly messages: Buffer[] = [];
  private bytes = 0;
  private failure: unknown = null;

  constructor(stream: ClientDuplexStream<Buffer, Buffer>) {
    this.stream = stream;
    stream.on('data', (data: Buffer) => {
      this.messages.push(data);
      this.bytes += data.length;
      if (this.bytes >= bufferedBytesMax) stream.pause();
    });
    stream.on('error', (error) => {
      this.failure = error;
    });
    stream.on('end', () => {
      this.failure ??= { code: status.UNAVAILABLE, details: 'it closed the watch' };
    });
  }

  async take(waitMs: number): Promise<Buffer[]> {
    const { messages, stream } = this;
    if (!this.failure && messages.length === 0)
      await once(stream, 'data', { signal: AbortSignal.timeout(waitMs) }).catch(() => {});
    if (messages.length === 0 && this.failure) throw this.failure;
    let [count, bytes] = [0, 0];
    for (; count < messages.length && bytes < takenBytes; count += 1)
      bytes += (messages[count] as Buffer).length;
    this.bytes -= bytes;
    if (this.bytes < bufferedBytesMax) stream.resume();
    return messages.splice(0, count);
  }
}
