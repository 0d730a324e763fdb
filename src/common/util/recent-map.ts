/** A map of bounded size, which evicts the entry that was set longest ago. */
export class RecentMap<Key, Value> extends Map<Key, Value> {
  private readonly sizeMax: number;

  constructor(sizeMax: number) {
    super();
    this.sizeMax = sizeMax;
  }

  override set(key: Key, value: Value): this {
    this.delete(key);
    super.set(key, value);
    const [oldest] = this.keys();
    if (this.size > this.sizeMax && oldest !== undefined) this.delete(oldest);
    return this;
  }

  /** Also renews an existing entry. The inherited method would insert without evicting. */
  override getOrInsertComputed(key: Key, compute: (key: Key) => Value): Value {
    const value = this.has(key) ? (this.get(key) as Value) : compute(key);
    this.set(key, value);
    return value;
  }

  override getOrInsert(key: Key, value: Value): Value {
    return this.getOrInsertComputed(key, () => value);
  }
}
