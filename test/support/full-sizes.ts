/** Random arrays and strings reach their `maxLength`. By itself fast-check stops at about ten items. */
import fc from 'fast-check';

fc.configureGlobal({ defaultSizeToMaxWhenMaxSpecified: true });
