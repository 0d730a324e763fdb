/** Sends the results of a batch as JSON lines, in the order in which they become ready. */
import { contentOf } from '../http/framed-response.ts';
import { textOf } from '../http/in-memory.ts';

/** The responses to one call of the group are ready within this many microtasks of each other. */
const gatherTurns = 4;
const init = { headers: { 'content-type': 'application/x-ndjson' } };
const encoder = new TextEncoder();

export class BatchResults {
  /** The calls whose results have not been sent. */
  private left: number;
  private lines: string[] = [];
  /** The memory budget counts these responses until they are read, so they are read one at a time. */
  private readonly large: [index: number, response: Response][] = [];
  private wake = () => {};
  private isCanceled = false;

  /** The router turns every error into a response. */
  constructor(responses: readonly (Response | Promise<Response>)[]) {
    this.left = responses.length;
    for (const [index, pending] of responses.entries())
      void Promise.resolve(pending).then((response) => this.add(index, response));
  }

  /** Usually all results are ready together, and then need no stream. */
  async response(): Promise<Response> {
    const first = await this.next();
    if (this.left === 0) return new Response(first, init);
    const stream = new ReadableStream<Uint8Array>({
      start: (controller) => controller.enqueue(encoder.encode(first)),
      pull: async (controller) => {
        controller.enqueue(encoder.encode(await this.next()));
        if (this.left === 0) controller.close();
      },
      cancel: () => {
        this.isCanceled = true;
        for (const [, { body }] of this.large.splice(0)) void body?.cancel();
      },
    });
    return new Response(stream, init);
  }

  private add(index: number, response: Response): void {
    const text =
      contentOf(response) ?? textOf(response) ?? (response.body === null ? '' : undefined);
    // Every call of a batch accepts only JSON.
    if (typeof text === 'string') this.lines.push(lineOf(index, response, text));
    else if (this.isCanceled) void response.body?.cancel();
    else this.large.push([index, response]);
    this.wake();
  }

  /** Returns the lines that are ready, or waits for one. Small results go first. */
  private async next(): Promise<string> {
    if (this.lines.length + this.large.length === 0)
      await new Promise<void>((resolve) => (this.wake = resolve));
    for (let turns = 0; turns < gatherTurns; turns++) await undefined;
    const large = this.lines.length === 0 && this.large.shift();
    const lines = large ? [lineOf(...large, await large[1].text())] : this.lines.splice(0);
    this.left -= lines.length;
    return lines.join('');
  }
}

function lineOf(index: number, { status, headers: all }: Response, body: string): string {
  const headers: Record<string, string> = {};
  // An iterator would call into the runtime for each header.
  all.forEach((value, name) => {
    if (name.startsWith('kv-') || name === 'etag' || name === 'retry-after') headers[name] = value;
  });
  return `${JSON.stringify({ index, status, headers, body })}\n`;
}
