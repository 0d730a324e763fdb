import { env } from 'cloudflare:workers';
import { connect } from 'quorate/client';

export const database = () => connect(env.QUORATE, { strict: true, once: true });
