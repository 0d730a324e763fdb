/**
 * V8 discards a function's optimized code when the last object of a shape (hidden class) that it uses is
 * collected. Short-lived objects are all gone at a full collection, which a busy isolate has every second,
 * so the request path would be compiled again each time. An object literal keeps its own shape alive.
 * Class instances and objects that are spread together need a sample that stays.
 *
 * To find them, run workerd with `--trace-deopt` and look for "embedded weak objects cleared".
 */
const samples: unknown[] = [];

/** `sample` must hold no data. A field that will hold a fraction or a large number needs one here too. */
export function keepShape(sample: unknown): void {
  samples.push(sample);
}
