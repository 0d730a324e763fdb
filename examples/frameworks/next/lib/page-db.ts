import { connect } from 'quorate/client';

// The page's only client. Its live values share one connection.
export const db = connect('/kv');
