import { Command } from 'commander';
import { expect, it } from 'vitest';
import { useOneLineErrors } from '../../../cli/system/one-line-errors.ts';

it('an error about excess arguments omits them, because they may contain a token or a value', () => {
  let output = '';
  const program = new Command()
    .exitOverride()
    .configureOutput({ writeErr: (text) => (output += text) });
  useOneLineErrors(program);
  program.command('put <key> <value>');
  expect(() => program.parse(['put', 'key', 'one\ntwo', 's3cret'], { from: 'user' })).toThrow();
  expect(output).toBe("error: too many arguments for 'put'. Expected 2 arguments but got 3.\n");
});
