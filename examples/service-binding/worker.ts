/**
 * A Worker that calls a separate Quorate Worker through a service binding. See docs/reference/worker.md.
 */
import { connect } from 'quorate/client';

interface Env {
  readonly QUORATE: Fetcher;
  /** An API token, or the API_TOKEN of the Quorate Worker. */
  readonly QUORATE_TOKEN: string;
}

const headers = { 'cache-control': 'no-store' };

/** Returns the stored greeting for the language in the path, such as /en or /de. */
export default {
  async fetch(request, { QUORATE, QUORATE_TOKEN }) {
    const language = new URL(request.url).pathname.slice(1);
    try {
      const db = connect(QUORATE, { token: QUORATE_TOKEN, timeout: '5s' });
      const greeting = await db.get(`greetings/${language}`);
      return new Response(greeting?.text() ?? 'no such language\n', {
        status: greeting ? 200 : 404,
        headers,
      });
    } catch {
      return new Response('try again\n', { status: 503, headers });
    }
  },
} satisfies ExportedHandler<Env>;
