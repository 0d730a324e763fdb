/** Makes `require('workerd')` return the package that TEST_WORKERD names. */
require('workerd');
require.cache[require.resolve('workerd')].exports = require(process.env.TEST_WORKERD);
