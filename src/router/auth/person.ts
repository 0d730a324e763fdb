/** Whom a token of the platform's identity provider names. */

import { RegistryError } from '../../control/registry.ts';
import { refused } from '../../group/answer.ts';
import type { RouterEnv } from '../env.ts';
import { type Person, personOf } from './persons.ts';

/** Null: the token is not good here. Throws RegistryError if the provider does not tell its keys. */
export async function personHere(env: RouterEnv, jwt: string): Promise<Person | null> {
  const person = await personOf(jwt, env);
  if (person !== 'unknown') return person;
  throw new RegistryError(refused('NoLeader', false, 'no answer'), 'the identity provider');
}
