/** Formats the output of commands: JSON, tables, and one line per key whatever it contains. */
import type { Item, WatchEvent } from '../../client/index.ts';
import { decodeArgument, textOf } from './arguments.ts';

/**
 * Exits when the output cannot be written. In `quorate list | head`, the reader exits first, and
 * the exit code is that of SIGPIPE. On a full disk, the exit code does not imply that the request
 * failed.
 */
export function exitOnOutputError(error: NodeJS.ErrnoException): void {
  if (error.code === 'EPIPE') process.exit(141);
  console.error(`cannot write the output: ${error.message}`);
  process.exit(outputLostExitCode);
}

export const outputLostExitCode = 6;
const diskFaults = new Set(['ENOSPC', 'EDQUOT', 'EFBIG', 'EIO']);

export function isDiskFault(error: unknown): boolean {
  return diskFaults.has((error as NodeJS.ErrnoException | null)?.code ?? '');
}

/**
 * Resolves when the data is flushed, because a pipe accepts a large value in parts.
 * `exitOnOutputError` handles errors.
 */
export function writeOutput(data: string | Uint8Array): Promise<void> {
  return new Promise((resolve) => {
    process.stdout.write(data, () => resolve());
  });
}

/** Adds a newline on a terminal, so that the next prompt starts on its own line. */
export function endLine(data: Uint8Array): void {
  if (process.stdout.isTTY && data.at(-1) !== 0x0a) process.stdout.write('\n');
}

/**
 * Characters that a reader could take for a line or column separator, or a terminal for a control
 * sequence.
 */
const controlCharacters = /[\p{Cc}\u2028\u2029]/u;

/** Quotes the string as JSON if it would break the line. */
export function inOneLine(text: string): string {
  if (!controlCharacters.test(text)) return text;
  return JSON.stringify(text).replace(
    new RegExp(controlCharacters, 'gu'),
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Prints tab-separated cells, restoring any escaped bytes (arguments.ts). */
export function printLine(...cells: readonly string[]): void {
  const line = decodeArgument(cells.map(inOneLine).join('\t'));
  if (typeof line === 'string') console.log(line);
  else process.stdout.write(Buffer.concat([line, Buffer.from('\n')]));
}

export function cellsOf(item: Item): [key: string, value: string] {
  return [textOf(item.keyBytes), textOf(item.bytes)];
}

export function eventCells(event: WatchEvent): [type: string, key: string, ...value: string[]] {
  return event.type === 'put'
    ? ['put', ...cellsOf(event.item)]
    : ['delete', textOf(event.keyBytes)];
}

/** Prints `data` as JSON, or `rows` as aligned columns. */
export function print(isJson: boolean, data: unknown, rows: readonly (readonly unknown[])[]): void {
  if (isJson) console.log(JSON.stringify(data));
  else for (const row of columns(rows)) console.log(row);
}

/** Each item is a row; fields that none of them has are left out. */
export function table(
  items: readonly Readonly<Record<string, unknown>>[],
  fields: readonly string[],
): unknown[][] {
  if (items.length === 0) return [];
  const used = fields.filter((field) => items.some((item) => item[field] !== undefined));
  return [used, ...items.map((item) => used.map((field) => cell(item[field])))];
}

/** Like `table`, with the glossary's terms for the API's `place` and `unborn`. */
export function memberTable(
  members: readonly Readonly<Record<string, unknown>>[],
  fields: readonly string[],
): unknown[][] {
  const rows = members.map((member) => ({
    ...member,
    member: member.place,
    ...(member.role === 'unborn' && { role: 'none' }),
    ...(member.health === 'unborn' && { health: 'uninitialized' }),
  }));
  return table(rows, ['member', ...fields]);
}

export function cell(value: unknown): unknown {
  if (Array.isArray(value)) return value.join(',');
  return typeof value === 'object' && value !== null ? JSON.stringify(value) : value;
}

function columns(rows: readonly (readonly unknown[])[]): string[] {
  const texts = rows.map((row) => row.map((cell) => inOneLine(String(cell ?? '') || '-')));
  const widths = texts.reduce<number[]>(
    (most, row) => row.map((cell, index) => Math.max(most[index] ?? 0, cell.length)),
    [],
  );
  return texts.map((row) =>
    row
      .map((cell, index) => cell.padEnd(widths[index] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}
