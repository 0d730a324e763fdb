/** Corrects Cloudflare's types for this Worker. */

// Cloudflare's types declare these globals of Node, which wrangler.toml turns off. The first declaration wins.
declare const Buffer: unknown;
declare const process: unknown;
declare const global: unknown;
declare const setImmediate: unknown;
declare const clearImmediate: unknown;

/** The runtime also accepts `undefined`. */
declare function clearTimeout(timeoutId: number | undefined): void;
