/** The router with all its APIs, as the Worker's roots assemble it. */
import { createRouter as createCoreRouter } from '../../src/router/app.ts';
import { addEtcdRoutes } from '../../src/router/etcd/routes.ts';

export const createRouter = (prefix = '') => createCoreRouter(prefix, addEtcdRoutes);
