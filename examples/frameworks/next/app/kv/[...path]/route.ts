import { getCloudflareContext } from '@opennextjs/cloudflare';

export async function GET({ url, headers: given, signal }: Request) {
  // Next.js cannot pass on a WebSocket. Without the header Upgrade, the client uses a stream instead.
  const headers = new Headers(given);
  headers.delete('upgrade');
  const response = await getCloudflareContext().env.QUORATE_VISITORS.fetch(url, {
    headers,
    signal,
  });
  // In development, the binding's Response has another class, which Next.js rejects.
  return new Response(response.body, response);
}
