import { env } from 'cloudflare:workers';
import { openTenant } from 'quorate/worker';

export const database = () => openTenant(env, 'default');
