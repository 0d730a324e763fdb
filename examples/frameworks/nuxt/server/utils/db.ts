import type { H3Event } from 'h3';
import { connect } from 'quorate/client';

export const database = (event: H3Event) =>
  connect(event.context.cloudflare.env.QUORATE, { strict: true, once: true });
