/** Makes the storages of a simulated cluster refuse writes. */
import type { Cluster } from './cluster.ts';

export const dailyLimit = 'Exceeded allowed rows written in Durable Objects free tier.';

/** After `rows` more rows, of all places together, nothing is written until the returned function is called. */
export function refuseAfter(
  cluster: Cluster,
  rows: number,
  places: readonly number[],
  text = dailyLimit,
): () => void {
  let left = rows;
  const undo = places.map((place) => {
    const sql = cluster.sql(place);
    const { run } = sql;
    sql.run = (query, ...bindings) => {
      left -= 1;
      if (left < 0) throw new Error(text);
      run.call(sql, query, ...bindings);
    };
    return () => {
      sql.run = run;
    };
  });
  return () => {
    for (const back of undo) back();
  };
}
