/**
 * `npm run example:config` serves the library as quorate.js. Outside this repository, use index.js
 * from quorate-client.
 */
export * from 'quorate/client';
