/** YAML that was pasted from a web page or a chat often has one of these faults, which parsers do not name. */
export function pastingAdvice(text: string): string {
  const lines = text.split('\n');
  const fence = lines.findIndex((line) => line.startsWith('```'));
  if (fence >= 0) return `; remove the Markdown fence (\`\`\`) in line ${fence + 1}`;
  const comment = jsonCommentAdvice(text);
  if (comment !== null) return `; ${comment}`;
  const space = lines.findIndex((line) => /^[ -]*\u00a0|:\u00a0/.test(line));
  return space < 0 ? '' : `; replace the no-break space (U+00A0) in line ${space + 1} with a space`;
}

/** Names the first `//` or `/*` comment. Returns null if there is none, or if the text is not JSON. */
export function jsonCommentAdvice(text: string): string | null {
  if (!/^\s*(\{|\/[/*])/.test(text)) return null;
  const withoutStrings = text.replace(/"(?:[^"\\\n]|\\.)*"|'.*'|#.*/g, '""');
  const index = withoutStrings.split('\n').findIndex((line) => /(^|[\s,{["])\/[/*]/.test(line));
  return index < 0 ? null : `JSON cannot have comments, so remove the one in line ${index + 1}`;
}

/**
 * Prepares a file for the YAML parser, to which a lone carriage return does not end a line or a comment. Each of several
 * concatenated files may also start with a byte order mark.
 */
export const normalizeYaml = (text: string) =>
  text.replace(/\r\n?/g, '\n').replace(/^\ufeff/gm, '');
