/** Makes `quorate/client` refer to the source, because dist/ may be older than the checkout. */
import { registerHooks } from 'node:module';

const source = import.meta.resolve('../../client/index.ts');

registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier === 'quorate/client' ? source : specifier, context),
});
