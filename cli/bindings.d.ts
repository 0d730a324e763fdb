// Modules that Node shares with the Worker mention these bindings. Cloudflare's own types would
// also declare globals that Node lacks.
interface Fetcher {
  fetch: typeof fetch;
}

type DurableObjectNamespace = unknown;
