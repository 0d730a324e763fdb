/**
 * A strict parser for Prometheus' text format (0.0.4). Anything that the format forbids or merely
 * tolerates throws an error that includes the line.
 */
export interface ParsedSample {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

export interface ParsedFamily {
  readonly type: string;
  readonly help: string;
  readonly samples: readonly ParsedSample[];
}

const namePattern = '[a-zA-Z_:][a-zA-Z0-9_:]*';
const helpLine = new RegExp(`^# HELP (${namePattern}) (\\S.*)$`);
const typeLine = new RegExp(`^# TYPE (${namePattern}) (counter|gauge|histogram)$`);
const sampleLine = new RegExp(`^(${namePattern})(?:\\{(.*)\\})? (\\S+)$`);
const label = /^([a-zA-Z_][a-zA-Z0-9_]*)="((?:[^"\\\n]|\\[\\"n])*)"(?:,(?=[a-zA-Z_])|$)/;
const numeral = /^(?:[+-]?(?:\d+(?:\.\d+)?(?:e[+-]?\d+)?|Inf)|NaN)$/;

export function readMetrics(text: string): ReadonlyMap<string, ParsedFamily> {
  if (!text.endsWith('\n')) throw new Error('the last line does not end');
  const families = new Map<string, { type: string; help: string; samples: ParsedSample[] }>();
  const seen = new Set<string>();
  let help: { name: string; text: string } | null = null;
  let current: string | null = null;
  for (const line of text.slice(0, -1).split('\n')) {
    const fail = (why: string) => new Error(`${why}: ${line}`);
    const [, helpName, helpText] = helpLine.exec(line) ?? [];
    const [, typeName, type] = typeLine.exec(line) ?? [];
    if (helpName !== undefined && helpText !== undefined) {
      if (help !== null) throw fail('HELP without TYPE before');
      if (!/^(?:[^\\]|\\[\\n])*$/.test(helpText)) throw fail('a backslash that escapes nothing');
      help = { name: helpName, text: helpText };
    } else if (typeName !== undefined && type !== undefined) {
      if (help?.name !== typeName) throw fail('TYPE without HELP');
      if (families.has(typeName)) throw fail('a second TYPE');
      families.set(typeName, { type, help: help.text, samples: [] });
      help = null;
      current = typeName;
    } else {
      const sample = readSample(line);
      if (sample === null) throw fail('neither HELP, TYPE nor a sample');
      const family = current === null ? undefined : families.get(current);
      if (help !== null || current === null || family === undefined) throw fail('no TYPE before');
      const allowed = family.type === 'histogram' ? ['_bucket', '_sum', '_count'] : [''];
      if (!allowed.some((suffix) => sample.name === current + suffix))
        throw fail('of another family');
      const identity = JSON.stringify([sample.name, Object.entries(sample.labels).sort()]);
      if (seen.has(identity)) throw fail('told twice');
      seen.add(identity);
      if (family.type !== 'gauge' && !(sample.value >= 0)) throw fail('a count below 0');
      family.samples.push(sample);
    }
  }
  if (help !== null) throw new Error(`nothing follows HELP of ${help.name}`);
  for (const [name, family] of families) {
    if (family.samples.length === 0) throw new Error(`${name} has no samples`);
    if (family.type === 'histogram') checkHistogram(name, family.samples);
  }
  return families;
}

/**
 * Returns the value of the only sample that has at least these labels. Throws unless exactly one
 * matches.
 */
export function sampleValue(
  families: ReadonlyMap<string, ParsedFamily>,
  name: string,
  labels: Readonly<Record<string, string>> = {},
): number {
  const found = (families.get(name)?.samples ?? []).filter((sample) =>
    Object.entries(labels).every(([key, value]) => sample.labels[key] === value),
  );
  const [only] = found;
  if (only === undefined || found.length > 1) throw new Error(`${found.length} samples of ${name}`);
  return only.value;
}

function readSample(line: string): ParsedSample | null {
  const [, name, inner, number] = sampleLine.exec(line) ?? [];
  if (name === undefined || number === undefined || !numeral.test(number)) return null;
  const labels: Record<string, string> = {};
  for (let rest = inner ?? ''; rest !== '';) {
    const [whole, key, value] = label.exec(rest) ?? [];
    if (whole === undefined || key === undefined || value === undefined) return null;
    if (Object.hasOwn(labels, key) || key.startsWith('__')) return null;
    labels[key] = value.replaceAll(/\\(.)/g, (_, char: string) => (char === 'n' ? '\n' : char));
    rest = rest.slice(whole.length);
  }
  return { name, labels, value: Number(number.replace('Inf', 'Infinity')) };
}

function checkHistogram(name: string, samples: readonly ParsedSample[]): void {
  const groups = Map.groupBy(samples, ({ labels: { le: _, ...rest } }) =>
    JSON.stringify(Object.entries(rest).sort()),
  );
  for (const [key, group] of groups) {
    const fail = (why: string) => new Error(`${name} ${key}: ${why}`);
    const buckets = group.filter((sample) => sample.name === `${name}_bucket`);
    const bounds = buckets.map(({ labels: { le = '' } }) => Number(le.replace('+Inf', 'Infinity')));
    if (bounds.at(-1) !== Number.POSITIVE_INFINITY) throw fail('the last bound is not +Inf');
    for (const [at, bucket] of buckets.entries()) {
      const before = buckets[at - 1];
      if (before === undefined) continue;
      if (!((bounds[at - 1] ?? 0) < (bounds[at] ?? 0))) throw fail('bounds do not rise');
      if (bucket.value < before.value) throw fail('a class counts less than the one below');
    }
    const count = group.filter((sample) => sample.name === `${name}_count`);
    const sum = group.filter((sample) => sample.name === `${name}_sum`);
    if (count.length !== 1 || sum.length !== 1) throw fail('no sum or count');
    if (count[0]?.value !== buckets.at(-1)?.value) throw fail('its count is not that of +Inf');
  }
}
