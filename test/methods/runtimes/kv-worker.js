/** Runs the KV wrapper in workerd: next to a real KV binding, and under Cloudflare's OAuth provider. */
import { OAuthProvider } from '@cloudflare/workers-oauth-provider';
import { connect } from 'quorate-client';
import { kvNamespace } from 'quorate-client/kv';
import { compare } from './kv-compare.js';

const provider = new OAuthProvider({
  apiRoute: '/api',
  apiHandler: { fetch: (_request, _env, ctx) => Response.json(ctx.props) },
  defaultHandler: {
    async fetch(request, { OAUTH_PROVIDER: oauth }) {
      if (request.url.endsWith('/revoke')) {
        const { items } = await oauth.listUserGrants('ann');
        for (const { id } of items) await oauth.revokeGrant(id, 'ann');
        return Response.json(items.length);
      }
      const grant = { userId: 'ann', metadata: {}, scope: [], props: { user: 'ann' } };
      const parsed = await oauth.parseAuthRequest(request);
      return Response.json(await oauth.completeAuthorization({ ...grant, request: parsed }));
    },
  },
  authorizeEndpoint: '/authorize',
  tokenEndpoint: '/token',
  clientRegistrationEndpoint: '/register',
  resourceMetadata: {
    resource: 'https://app.test/api',
    authorization_servers: ['https://app.test'],
  },
});

export default {
  async fetch(request, env, ctx) {
    const open = (prefix) => kvNamespace(connect(env.SERVICE, { token: env.TOKEN }), { prefix });
    if (request.url.endsWith('/compare'))
      return Response.json(await compare([env.KV, open('kv/random/')], await request.json()));
    return provider.fetch(request, { OAUTH_KV: open('kv/oauth/') }, ctx);
  },
};
