/** The keys and values of all contenders. Keys are scattered, and records are about 200 bytes of JSON that is not ASCII. */

export function idOf(n: number): string {
  const hash = (Math.imul(n + 1, 2_654_435_761) >>> 0).toString(16).padStart(8, '0');
  return `${hash}-7c1e-4b6a-${String(n).padStart(6, '0')}`;
}

export function recordOf(n: number) {
  return {
    id: idOf(n),
    name: `Zoë Müller-Þór ${n}`,
    city: '東京',
    plan: 'gold',
    credits: n % 997,
    tags: ['a', 'beta'],
    note: 'A customer since the first release, who prefers invoices.',
  };
}

export type User = ReturnType<typeof recordOf>;

export const textOf = (n: number) => JSON.stringify(recordOf(n));

export const times = <T>(count: number, create: (n: number) => T): T[] =>
  Array.from({ length: count }, (_, n) => create(n));

export const pick = (count: number) => Math.floor(Math.random() * count);

export const anyUser = (count: number) => `users/${idOf(pick(count))}`;

let serial = 0;
export const freshId = () => idOf(1_000_000 + serial++);

/** Creating a large value is not part of any feature's cost. */
function cached<T>(create: (bytes: number) => T): (bytes: number) => T {
  const known = new Map<number, T>();
  return (bytes) => {
    const value = known.get(bytes) ?? create(bytes);
    known.set(bytes, value);
    return value;
  };
}

export const documentOf = cached((bytes) => JSON.stringify(times(bytes / 200, recordOf)));
export const blobOf = cached((bytes) => Uint8Array.from(times(bytes, () => pick(256))));

export function check(isRight: unknown): void {
  if (!isRight) throw new Error('the result is wrong');
}

/** A store has this many lots for each user. */
export const lotsPerKey = 10;

export function lotOf(n: number) {
  const expires = new Date(18e11 + ((n * 7_919) % 1_000) * 864e5).toJSON().slice(0, 10);
  return { sku: `s${n % 20}`, expires, qty: 1_000 + ((n * 37) % 90), note: recordOf(n).note };
}

export type Lot = ReturnType<typeof lotOf>;
