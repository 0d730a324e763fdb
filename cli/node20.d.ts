/** This file adds the types that the CLI needs and Node 20.17's declarations lack. */

// Node 20.18 has these, but its types do not.
declare module 'tls' {
  interface SecureContextOptions {
    allowPartialTrustChain?: boolean | undefined;
  }
}

declare module 'http' {
  interface Agent {
    createConnection(): import('node:stream').Duplex;
  }
}

// Modules that Node shares with the Worker mention these bindings. Cloudflare's own types would
// also declare globals that Node lacks.
interface Fetcher {
  fetch: typeof fetch;
}

type DurableObjectNamespace = unknown;

// Node 20 has no WebSocket. The client library uses it only in browsers.
type WebSocket = import('undici').WebSocket;
declare const WebSocket: typeof import('undici').WebSocket;
