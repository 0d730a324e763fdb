/** The admin client. The final state of a program whose name starts with `admin` includes the tenants. */
import { group } from './tools.ts';

const only = {
  opening: ['url', 'binding'],
  credential: ['operator'],
  tenant: ['created'],
  client: ['new'],
  rival: ['no'],
} as const;

export const admin = {
  ...group(
    { only },
    {
      async 'admin-tenants'({ admin }) {
        const { tenants } = admin();
        await tenants.create('other');
        await tenants.update('acme', { labels: { plan: 'gold' } });
        const listed = (await Array.fromAsync(tenants.list())).map(({ name }) => name);
        return [listed, (await tenants.delete('other')).pending, await tenants.get('other')];
      },
      async 'admin-tokens'({ admin, write }) {
        const { tokens } = admin();
        await write(tokens.create('acme', { scope: 'read' }), 'tokens');
        return (await tokens.list('acme')).length;
      },
      async 'admin-revoke'({ admin }) {
        const { tokens } = admin();
        const [first] = await tokens.list('acme');
        await tokens.revoke('acme', first?.id ?? '');
        return (await tokens.list('acme')).length;
      },
    },
  ),
  ...group(
    { only },
    {
      async 'admin-erase'({ admin }) {
        const { tenants } = admin();
        const { pending, remaining } = await tenants.erase({
          id: (await tenants.create('other')).id,
        });
        return [pending, remaining];
      },
    },
  ),
};
