import { getCloudflareContext } from '@opennextjs/cloudflare';
import { connect } from 'quorate/client';

export const database = () =>
  connect(getCloudflareContext().env.QUORATE, { strict: true, once: true });
