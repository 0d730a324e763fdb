import type { Command } from 'commander';

/** Joins the lines of Commander's error, and omits its list of excess arguments, which may contain a token or a value. */
export const oneLineError = (text: string): string =>
  text
    .trim()
    .replaceAll('\n', ' ')
    .replace(/^(error: too many arguments.*? but got \d+): .*/s, '$1.');

/** Reports an unknown flag in one line, with the closest known flag. */
export function useOneLineErrors(command: Command, explain = (message: string) => message): void {
  command.configureOutput({
    outputError: (text, write) => write(`${explain(oneLineError(text))}\n`),
  });
}
