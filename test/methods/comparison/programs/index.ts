import { adapters } from './adapters.ts';
import { admin } from './admin.ts';
import { coordination } from './coordination.ts';
import { plainHttp } from './http.ts';
import { keys } from './keys.ts';
import { scheduled } from './scheduled.ts';
import type { Program } from './tools.ts';

export const programs = {
  ...keys,
  ...coordination,
  ...adapters,
  ...admin,
  ...plainHttp,
  ...scheduled,
};

export function programOf(name: string): Program {
  if (Object.hasOwn(programs, name)) return programs[name] as Program;
  throw new Error(`unknown program "${name}"; use ${Object.keys(programs).join(', ')}`);
}
