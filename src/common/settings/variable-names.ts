/** Messages name a variable as this deployment must spell it. Most are built far from any `env`. */
import { perIsolate } from '../runtime/isolate.ts';

/** config.ts sets this whenever an `env` enters the isolate. */
export const spelling = perIsolate(() => ({ of: (name: string) => name }));

export const spelled = (name: string): string => spelling().of(name);
