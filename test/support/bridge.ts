/** Runs the gRPC bridge as a separate process, and provides a gRPC client for etcd's messages. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from '@bufbuild/protobuf';
import {
  type ChannelCredentials,
  Client,
  type ClientDuplexStream,
  type ClientOptions,
  type ClientReadableStream,
  credentials,
  Metadata,
  type ServiceError,
} from '@grpc/grpc-js';

export interface Bridge {
  /** `host:port` of the first address that it listens on. */
  readonly address: string;
  readonly pid: number;
  log(): string;
  /** Resolves to the exit code. */
  stop(signal?: NodeJS.Signals): Promise<number | null>;
}

const listening = /listening on https?:\/\/(\S+)/;

/** `args` are added to --target and --listen. By default, the bridge takes any free port. */
export async function startBridge(
  target: string,
  args: readonly string[] = [],
  port = 0,
): Promise<Bridge> {
  const all = [
    'etcd/node/bridge/main.ts',
    '--target',
    target,
    '--listen',
    `127.0.0.1:${port}`,
    ...args,
  ];
  const child = spawn(process.execPath, all);
  let log = '';
  const ended = once(child, 'close').then(([code]) => code as number | null);
  const address = await new Promise<string>((resolve, reject) => {
    const onOutput = (data: Buffer) => {
      log += data.toString();
      const found = listening.exec(log)?.[1];
      if (found !== undefined) resolve(found);
    };
    child.stdout.on('data', onOutput);
    child.stderr.on('data', onOutput);
    void ended.then(() => reject(new Error(`the bridge ended: ${log}`)));
  });
  return {
    address,
    pid: child.pid ?? 0,
    log: () => log,
    stop: (signal = 'SIGTERM') => {
      child.kill(signal);
      return ended;
    },
  };
}

type Encoded = Uint8Array;
const asIs = (bytes: Encoded) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);

/** The `grpcOptions` of an etcd3 client with TLS. Node rejects an IP address as the server name. */
export const asLocalhost = { 'grpc.ssl_target_name_override': 'localhost' };

/** A gRPC client whose calls are named `package.Service/Method`. */
export class GrpcClient {
  private readonly client: Client;
  private readonly metadata = new Metadata();

  constructor(
    address: string,
    {
      token,
      security,
      expectedHost = security && 'localhost',
      waitForReady = false,
      traceparent,
      ...options
    }: ClientOptions & {
      token?: string;
      security?: ChannelCredentials;
      /** The name to verify the server's certificate against. Node rejects an IP address as this name. */
      expectedHost?: string;
      /** Calls wait for a connection instead of failing without one. */
      waitForReady?: boolean;
      traceparent?: string;
    } = {},
  ) {
    const named =
      expectedHost === undefined ? {} : { 'grpc.ssl_target_name_override': expectedHost };
    this.client = new Client(address, security ?? credentials.createInsecure(), {
      ...options,
      ...named,
    });
    this.metadata.setOptions({ waitForReady });
    if (token !== undefined) this.metadata.set('token', token);
    if (traceparent !== undefined) this.metadata.set('traceparent', traceparent);
  }

  close(): void {
    this.client.close();
  }

  /** Rejects with a ServiceError. */
  call<Q extends DescMessage, A extends DescMessage>(
    rpc: string,
    [request, init]: readonly [Q, MessageInitShape<Q>],
    responseSchema: A,
    deadlineMs = 60_000,
  ): Promise<MessageShape<A>> {
    const encoded = toBinary(request, create(request, init));
    const options = { deadline: Date.now() + deadlineMs };
    return new Promise((resolve, reject) => {
      const done = (error: ServiceError | null, response?: Encoded) =>
        error ? reject(error) : resolve(fromBinary(responseSchema, response as Encoded));
      this.client.makeUnaryRequest(`/${rpc}`, asIs, asIs, encoded, this.metadata, options, done);
    });
  }

  serverStream<Q extends DescMessage>(
    rpc: string,
    [request, init]: readonly [Q, MessageInitShape<Q>],
  ): ClientReadableStream<Encoded> {
    const encoded = toBinary(request, create(request, init));
    return this.client.makeServerStreamRequest(`/${rpc}`, asIs, asIs, encoded, this.metadata);
  }

  duplex(rpc: string): ClientDuplexStream<Encoded, Encoded> {
    return this.client.makeBidiStreamRequest(`/${rpc}`, asIs, asIs, this.metadata);
  }
}
