/** What the compiler accepts, refuses and infers for tables. `npm run types` compiles this file, but nothing runs it. */
import * as v from 'valibot';
import {
  type Client,
  type Row,
  skip,
  type Transaction,
  table,
  type Where,
} from '../../../client/index.ts';

type Equal<A, B> =
  (<T>() => T extends A ? 1 : 2) extends <T>() => T extends B ? 1 : 2 ? true : false;
const assertType = <_Claim extends true>() => {};

declare const db: Client;
declare const maybe: 'open' | undefined;

const schema = v.looseObject({
  sku: v.string(),
  qty: v.number(),
  at: v.string(),
  status: v.picklist(['open', 'paid']),
  currency: v.optional(v.string(), 'USD'),
  site: v.optional(v.object({ city: v.string() })),
});

const lots = table('lots/', {
  schema,
  columns: {
    sku: 'string',
    name: { type: 'text', from: 'sku' },
    qty: { type: 'number', from: ['qty', 'quantity'] },
    at: 'date',
    status: 'string',
    currency: { type: 'string', default: 'USD' },
    city: { type: 'string', from: 'site.city', optional: true },
  },
  indexes: [['sku', 'at']],
});
assertType<Equal<Row<typeof lots>['status'], 'open' | 'paid'>>();
assertType<Equal<Row<typeof lots>['city'], string | null>>();

// @ts-expect-error: the schema has no such field.
table('a/', { schema, columns: { qyt: { type: 'number', default: 0 } } });
// @ts-expect-error: nor this one.
table('a/', { schema, columns: { c: { type: 'string', from: 'site.town', optional: true } } });
// @ts-expect-error: the field has another type.
table('a/', { schema, columns: { qty: 'string' } });
// @ts-expect-error: the schema's default needs one in the column.
table('a/', { schema, columns: { currency: { type: 'string', optional: true } } });
// @ts-expect-error: the field is optional.
table('a/', { schema, columns: { city: { type: 'string', from: 'site.city' } } });
// @ts-expect-error: the default is not in the list.
table('a/', { schema, columns: { status: { type: 'string', default: 'new' } } });
// @ts-expect-error: the index names no column.
table('a/', { columns: { a: 'string' }, indexes: [['b']] });

const where: Where<typeof lots> = { OR: [{ city: null }, { at: { lt: new Date() } }] };
const page = await db.select(lots, {
  where,
  orderBy: [{ sku: 'asc' }, { at: 'desc' }],
  cursor: null,
});
assertType<Equal<(typeof page.items)[0]['value']['qty'], number>>();
await db.select(lots, { where: { ...where, status: maybe ?? skip, sku: { in: ['a'] } } });
await db.select(lots, { where: { AND: [where, { name: { contains: maybe ?? skip } }] } });
await db.select(lots, { where: maybe ? { status: maybe } : { OR: [{ sku: 'a' }, { qty: 1 }] } });
await db.aggregate(lots, { where: maybe ? { status: maybe } : skip });
await db.transaction(async (tx) => (await tx.aggregate(lots, { where, sum: ['qty'] })).sum.qty);
// @ts-expect-error: there is no such option.
await db.select(lots, { after: 'x' });
// @ts-expect-error: an optional condition needs `skip`.
await db.select(lots, { where: { status: maybe } });
// @ts-expect-error: so does an optional operand.
await db.select(lots, { where: { OR: [{ sku: { not: maybe } }] } });
// @ts-expect-error: the value is not in the list.
await db.select(lots, { where: { status: 'payed' } });
// @ts-expect-error: there is no such column.
await db.select(lots, { where: { sku: 'a', nope: 1 } });
// @ts-expect-error: several columns need an array.
await db.select(lots, { orderBy: { sku: 'asc', at: 'asc' } });

const totals = await db.aggregate(lots, { where: { sku: 'a' }, sum: ['qty'], max: ['at'] });
assertType<Equal<[typeof totals.sum.qty, typeof totals.max.at], [number, string | null]>>();
// @ts-expect-error: it was not requested.
totals.min;
const { groups } = await db.aggregate(lots, {
  groupBy: ['status', { at: 'month' }],
  sum: ['qty'],
  orderBy: [{ sum: { qty: 'desc' } }, { group: { at: 'asc' } }],
});
assertType<
  Equal<(typeof groups)[0]['group'], { readonly status: 'open' | 'paid'; readonly at: string }>
>();
// @ts-expect-error: only numbers have sums.
await db.aggregate(lots, { sum: ['sku'] });
// @ts-expect-error: only groups have a limit.
await db.aggregate(lots, { limit: 1 });

/** One function can serve a client and a transaction. */
export const reader: Pick<Transaction, 'select' | 'aggregate'> = db;
