/** A scenario is a program and one value of each condition. The first value of a condition is the plain one. */

export const surroundings = {
  size: ['small', 'large'],
  rival: ['no', 'yes'],
  timeout: ['default', 'call-2s', 'attempt-1s'],
  tenant: ['created', 'default', 'implicit'],
  past: ['none', 'restored', 'name-reused', 'undeleted'],
  /** Which build has played the past. */
  data: ['own', 'upgraded'],
  opening: ['url', 'two-urls', 'token-only', 'binding', 'mounted', 'grant', 'store', 'store-id'],
  /** In the plural, each call of the token function returns another token than the one before. */
  credential: ['operator', 'none', 'api-token', 'api-tokens', 'jwts', 'jwt-users', 'logins'],
  settings: ['cloudflare', 'three-members', 'standalone'],
  /** A stale router or client was last used before the tenant's past. */
  router: ['warm', 'new', 'stale'],
  client: ['warm', 'new', 'stale'],
  headers: ['kept', 'dropped', 'id-dropped'],
  link: ['fast', 'slow'],
  versions: ['same', 'old-client', 'old-worker'],
} as const;

export const faults = {
  /**
   * A number is the status of a gateway's own page, and a 5xx follows a forwarded request. `lost-reply` happens between a member
   * and the router. `lost-event` breaks a watch's stream at its first change.
   */
  fault: [
    ...(['none', 'lost-request', 'lost-response', 'lost-reply', 'delay', 'stall'] as const),
    ...(['stalled-body', 'lost-event', '302', '401', '404', '429', '502', '503'] as const),
  ],
  /** Counts the release's requests. `added` is the first request that only the candidate sends. */
  step: ['1', '2', '3', '4', '5', '6', '7', '8', '9', '10', 'added'],
  /** Whether the fault also strikes later requests: none, those of the same route, or all. */
  lasts: ['once', 'route', 'always'],
} as const;

export const conditions = { ...surroundings, ...faults };
export type Condition = keyof typeof conditions;
export type Conditions = { readonly [Name in Condition]: (typeof conditions)[Name][number] };
export type Scenario = Conditions & { readonly program: string };

export const namesIn = (some: Partial<typeof conditions>) => Object.keys(some) as Condition[];

export const plain = Object.fromEntries(
  Object.entries(conditions).map(([name, [first]]) => [name, first]),
) as Conditions;

/** The conditions that are not plain. */
export const conditionsOf = (scenario: Scenario) =>
  namesIn(conditions).filter((name) => scenario[name] !== plain[name]);

export const nameOf = (scenario: Scenario) =>
  [scenario.program, ...conditionsOf(scenario).map((name) => `${name}=${scenario[name]}`)].join();

/** The reverse of `nameOf`. */
export function parseScenario(text: string): Scenario {
  const [program = '', ...parts] = text.split(',');
  const pairs = parts.map((part) => part.split('=') as [Condition, never]);
  for (const [name, value] of pairs) {
    if (!Object.hasOwn(conditions, name))
      throw new Error(`unknown condition "${name}"; use ${namesIn(conditions).join(', ')}`);
    if (!conditions[name].includes(value))
      throw new Error(`${name} must be one of ${conditions[name].join(', ')}`);
  }
  return { ...plain, ...Object.fromEntries(pairs), program };
}

export type Choices = { readonly [Name in Condition]?: readonly Conditions[Name][] };

/** The values on the left are possible only with those on the right. */
const requirements: readonly (readonly [Choices, Choices])[] = [
  [
    { opening: ['store', 'store-id'] },
    { headers: ['kept'], link: ['fast'], fault: ['none', 'lost-reply', 'delay', 'stall'] },
  ],
  [{ opening: ['mounted', 'grant', 'store', 'store-id'] }, { credential: ['operator'] }],
  [{ opening: ['store-id'] }, { tenant: ['created', 'implicit'] }],
  [{ opening: ['token-only'] }, { credential: ['api-token', 'api-tokens'] }],
  [{ settings: ['standalone'] }, { opening: ['url', 'two-urls', 'token-only'] }],
  [{ past: ['undeleted'] }, { tenant: ['created'] }],
  // Hashing passwords is slow, so few pasts have users.
  [{ credential: ['logins'] }, { tenant: ['created'], past: ['none'], data: ['own'] }],
  [{ fault: ['none'] }, { step: ['1'], lasts: ['once'] }],
];

/** A condition that the row lacks can still get any value. */
export const allows = (choices: Choices, row: Partial<Conditions>) =>
  Object.entries(choices).every(([name, values]) => {
    const value = row[name as Condition];
    return value === undefined || values.includes(value as never);
  });

export const isPossible = (row: Partial<Conditions>) =>
  requirements.every(
    ([given, needed]) =>
      !(Object.keys(given).every((name) => name in row) && allows(given, row)) ||
      allows(needed, row),
  );
