/** Matches findings with the entries of accepted.ts. */
import { type Condition, parseScenario, type Scenario } from './scenario.ts';

export interface Accepted {
  /** A scenario, with alternatives separated by `|`, where `*` is any value. A condition that it omits may have any value. */
  readonly when: string;
  /** Further conditions, if the first alternatives alone do not show the symptom. */
  readonly example?: string;
  readonly symptom: RegExp;
  readonly reason: string;
}

/** The first alternatives must show the symptom, so that even a partial run notices an outdated entry. */
export const exampleOf = ({ when, example }: Accepted) =>
  parseScenario(when.replace(/\|[^,]*/g, '') + (example ? `,${example}` : ''));

export function accepts(entry: Accepted, scenario: Scenario, symptom: string): boolean {
  const matches = (part: string) => {
    const [name, values = ''] = part.split('=');
    return values
      .split('|')
      .some((value) => value === '*' || value === scenario[name as Condition]);
  };
  return entry.symptom.test(symptom) && `program=${entry.when}`.split(',').every(matches);
}
