/** Converts labels to and from their editable form, which is lines such as `plan=gold`. */
export type Labels = Readonly<Record<string, string>>;

export const labelsIn = (text: string): Record<string, string> =>
  Object.fromEntries(
    text
      .split('\n')
      .map((line) => line.trim())
      .filter(Boolean)
      .map((line) => line.split('='))
      .map(([label = '', ...value]) => [label.trim(), value.join('=').trim()]),
  );

export const textOfLabels = (labels: Labels): string =>
  Object.entries(labels)
    .map((pair) => pair.join('='))
    .join('\n');

/**
 * Returns the user's edits as a merge patch, in which null deletes a label. The text cannot
 * represent every value, such as one with a line break, so unchanged labels are not sent.
 */
export function labelsPatch(labels: Labels, edited: string): Record<string, string | null> {
  const [before, after] = [labelsIn(textOfLabels(labels)), labelsIn(edited)];
  const removed = Object.keys(before).filter((label) => !Object.hasOwn(after, label));
  return Object.fromEntries([
    ...removed.map((label) => [label, null] as const),
    ...Object.entries(after).filter(([label, value]) => before[label] !== value),
  ]);
}
