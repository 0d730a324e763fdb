/** The service's URL. `npm run example:config` replaces it with the URL that it uses. */
export const serviceUrl = 'http://127.0.0.1:2379';
