/** The tables of routes, error codes, etcd's RPCs and a tenant's fields. */
import { toJsonSchema } from '@valibot/to-json-schema';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { settingList } from '../../src/common/settings/tenant-settings.ts';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { describeRoutes } from '../../src/router/openapi/document.ts';
import { routes } from '../../src/router/rest/table.ts';
import { problems } from '../../src/router/routing/problems.ts';
import { code, table } from './markdown.ts';

export function routeTable(): string {
  const { paths } = describeRoutes([...routes, ...adminRoutes]);
  const rows = Object.entries(paths).flatMap(([path, operations]) =>
    Object.entries(operations).map(([method, { summary }]) => [
      code(`${method.toUpperCase()} ${path}`),
      summary,
    ]),
  );
  return table(['Route', 'Purpose'], rows);
}

export function errorTable(): string {
  const rows = Object.entries(problems)
    .sort(([, a], [, b]) => a.status - b.status)
    .map(([name, { status, title, retryable }]) => [
      `${status} ${code(name)}`,
      retryable ? `${title} (retryable)` : title,
    ]);
  return table(['Error', 'Meaning'], rows);
}

export function rpcTable(): string {
  const services = Map.groupBy(rpcs, ({ method }) => method.parent.name);
  const rows = [...services].map(([service, calls]) => [
    service,
    calls.map(({ method, paths }) => `${method.name} (${paths.map(code).join(', ')})`).join(', '),
  ]);
  return table(['Service', 'RPCs and their paths'], rows);
}

export function tenantFieldTable(): string {
  const rows = settingList.map(({ name, description, create }) => {
    // The rest of a description is about responses.
    const [meaning = ''] = description.split('. Absent');
    const values = valuesOf(toJsonSchema(create, { errorMode: 'ignore' }));
    return [code(name), values ? `${meaning}: ${values}` : meaning];
  });
  return table(['Field', 'Description'], rows);
}

/** The choices or the range that a schema accepts, or an empty string if it has neither. */
function valuesOf(schema: ReturnType<typeof toJsonSchema>): string {
  const [first] = schema.anyOf ?? [];
  if (typeof first === 'object') return valuesOf(first);
  if (schema.enum) return schema.enum.map((value) => code(String(value))).join(', ');
  const { minimum, maximum } = schema;
  if (minimum === undefined || maximum === undefined) return '';
  return `${minimum.toLocaleString('en')} to ${maximum.toLocaleString('en')}`;
}
