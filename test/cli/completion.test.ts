/** Tests the completion script of `quorate completion` in each shell. */
import { spawnSync } from 'node:child_process';
import { Argument, Command } from 'commander';
import { describe, expect, it } from 'vitest';
import { scriptOf, shells } from '../../cli/commands/completion.ts';

const program = new Command('quorate').option('--tenant <name>').option('--json');
const tokens = program.command('tokens').option('--tenant <name>');
tokens.command('create').option('--scope <scope>');
const tenants = program.command('tenants');
tenants.command('create').option('--size <members>');
program.command('put').option('-f, --file <file>');
program.command('completion').addArgument(new Argument('<shell>').choices(['bash', 'zsh']));

/** For each shell, a command that prints the completions of the last word. */
const completionCommands: Readonly<
  Record<(typeof shells)[number], (words: readonly string[]) => string>
> = {
  bash: (words) =>
    `COMP_WORDS=(${words.join(' ')}) COMP_CWORD=${words.length - 1}; _quorate; echo "\${COMPREPLY[@]}"`,
  zsh: (words) => `words=(${words.join(' ')}) CURRENT=${words.length}; _quorate`,
  fish: (words) => `complete -C '${words.join(' ').replace("''", '')}'`,
};
/** zsh's completion functions exist only during interactive completion, so these are stubs. */
const preambles = {
  bash: '',
  fish: '',
  zsh: `compdef() { :; }; compadd() { shift; [ $# -gt 0 ] && print -- "\${(@M)@:#$words[CURRENT]*}"; }
    _files() { :; }\n`,
};

describe.each(shells)('completion in %s', (shell) => {
  const isInstalled = spawnSync(shell, ['-c', 'true']).status === 0;
  const complete = (...words: string[]) => {
    const script = `${preambles[shell]}${scriptOf(program, shell)}\n${completionCommands[shell](words)}`;
    const { stdout, stderr } = spawnSync(shell, ['-c', script], { encoding: 'utf8' });
    expect(stderr).toBe('');
    return stdout.split(/\s+/).filter(Boolean).sort();
  };

  it.skipIf(!isInstalled)('completes commands, and the options and choices of each', () => {
    expect(complete('quorate', 'tok')).toEqual(['tokens']);
    expect(complete('quorate', 'tokens', 'cr')).toEqual(['create']);
    expect(complete('quorate', 'tokens', 'create', '--s')).toEqual(['--scope']);
    expect(complete('quorate', 'tenants', 'create', '--s')).toEqual(['--size']);
    expect(complete('quorate', 'completion', 'z')).toEqual(['zsh']);
  });

  it.skipIf(!isInstalled)("does not mistake an option's value for a command", () => {
    expect(complete('quorate', '--tenant', 'put', 'tok')).toEqual(['tokens']);
    expect(complete('quorate', '--json', 'tokens', '--tenant', 'acme', 'cr')).toEqual(['create']);
    expect(complete('quorate', 'put', '--file', 'no-such-file')).toEqual([]);
  });
});
