/** How messages name variables. Most messages are built far from any `env`. */
import { perIsolate } from '../runtime/isolate.ts';

/** config.ts sets this whenever an `env` enters the isolate. */
export const spelling = perIsolate(() => ({
  /** The settings that grant access, and that an application has only under their short names. */
  ignoredAccess: (): string[] => [],
}));

/** The prefixed name works in every deployment, but an application's Worker ignores the short one. */
export const spelled = (name: string): string => `QUORATE_${name}`;

export const renameAdvice = (name: string) =>
  `Quorate ignores ${name} in an application; if it is meant for Quorate, rename it to QUORATE_${name}`;

/** Returns a sentence to append to a refusal, if one of these settings would have prevented it under its prefixed name. */
export function ignoredAccessAdvice(names: RegExp): string {
  const ignored = spelling()
    .ignoredAccess()
    .filter((name) => names.test(name));
  return ignored.map((name) => `. ${renameAdvice(name)}`).join('');
}
