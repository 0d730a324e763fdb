/**
 * The description and the example of each operation, which supplement the route tables. Each
 * example is one request with its response, as a new tenant would return it if the requests were
 * sent in this order.
 */
import type { Route } from '../routing/route.ts';
import { adminOperations } from './operations/admin.ts';
import type { OperationDoc } from './operations/common.ts';
import { coordinationOperations } from './operations/coordination.ts';
import { counterOperations } from './operations/counters.ts';
import { keyOperations } from './operations/keys.ts';
import { tableOperations } from './operations/tables.ts';
import { tenantOperations } from './operations/tenant.ts';

const all = {
  ...keyOperations,
  ...coordinationOperations,
  ...tenantOperations,
  ...counterOperations,
  ...tableOperations,
  ...adminOperations,
};

export const operations: Readonly<Record<string, OperationDoc>> = Object.fromEntries(
  Object.entries(all).map(([operation, described]) => {
    const [, path = ''] = operation.split(' ');
    return [operation, { path, status: 200, ...described }];
  }),
);

export function operationDocOf({ method, path }: Pick<Route, 'method' | 'path'>): OperationDoc {
  return operations[`${method} ${path}`] ?? { text: '', path, status: 200 };
}
