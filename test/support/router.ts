/** The router with all its APIs, as the Worker's roots assemble it. */

import { addEtcdRoutes } from '../../etcd/worker/routes.ts';
import { createRouter as createCoreRouter } from '../../src/router/app.ts';

export const createRouter = (prefix = '') => createCoreRouter(prefix, addEtcdRoutes);
