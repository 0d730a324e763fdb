/** `quorate completion`: generates a shell script that completes commands and options. */
import { Argument, type Command } from 'commander';

export const shells = ['bash', 'zsh', 'fish'] as const;

export function defineCompletion(program: Command): void {
  program
    .command('completion')
    .description('print a shell completion script')
    .addArgument(new Argument('<shell>').choices(shells))
    .addHelpText(
      'after',
      '\nExamples:\n  source <(quorate completion bash)\n  quorate completion zsh > ~/.zfunc/_quorate',
    )
    .action((shell: (typeof shells)[number]) => console.log(scriptOf(program, shell)));
}

interface Level {
  /** The commands typed so far, such as `tokens create`, or an empty string. */
  readonly path: string;
  /** The possible next words: commands, options, or the choices of an argument. */
  readonly words: readonly string[];
}

function levelsOf(command: Command, path: readonly string[] = []): Level[] {
  const names = command.commands.map((subcommand) => subcommand.name());
  const choices = command.registeredArguments.flatMap(({ argChoices }) => argChoices ?? []);
  const options = command.options.flatMap(({ long, hidden }) => (long && !hidden ? [long] : []));
  const below = command.commands.flatMap((subcommand) =>
    levelsOf(subcommand, [...path, subcommand.name()]),
  );
  return [{ path: path.join(' '), words: [...names, ...choices, ...options, '--help'] }, ...below];
}

/** Returns the options that take a value, which must not be mistaken for a command. */
function optionsWithValue(command: Command): string[] {
  const own = command.options.filter(({ required }) => required);
  const flags = own.flatMap(({ short, long }) =>
    [short, long].filter((flag) => flag !== undefined),
  );
  return [...new Set([...flags, ...command.commands.flatMap(optionsWithValue)])];
}

export function scriptOf(program: Command, shell: (typeof shells)[number]): string {
  const levels = levelsOf(program);
  const withValue = optionsWithValue(program);
  if (shell === 'fish') return fishScript(levels, withValue);
  const cases = levels.map(({ path, words }) => `    '${path}') next='${words.join(' ')}' ;;`);
  // The longest sequence of words that names a command decides what may follow. The script avoids
  // the names `path` and `words`, which are special in zsh.
  const shared = `_quorate_words() {
  case "$1" in
${cases.join('\n')}
    *) return 1 ;;
  esac
}
# Sets next to what may follow the arguments; nothing: a file.
_quorate_follow() {
  local chain='' word skip=''
  _quorate_words ''
  for word in "$@"; do
    if [ -n "$skip" ]; then skip=''; continue; fi
    case "$word" in
      --) next=''; return ;;
      ${withValue.join('|')}) skip=1; continue ;;
    esac
    _quorate_words "\${chain:+$chain }$word" && chain="\${chain:+$chain }$word"
  done
  if [ -n "$skip" ]; then next=''; fi
}
`;
  return shell === 'zsh' ? `#compdef quorate\n${shared}${zshEnd}` : `${shared}${bashEnd}`;
}

const bashEnd = `_quorate() {
  local next=''
  _quorate_follow "\${COMP_WORDS[@]:1:COMP_CWORD-1}"
  COMPREPLY=($(compgen -W "$next" -- "\${COMP_WORDS[COMP_CWORD]}"))
}
complete -o default -F _quorate quorate`;

/** If the script is a file in $fpath, zsh calls it as the completion function. */
const zshEnd = `_quorate() {
  local before=("\${(@)words[2,CURRENT-1]}") next=''
  _quorate_follow "\${(@)before}"
  compadd -- \${=next} || _files
}
if [ "$funcstack[1]" = _quorate ]; then
  _quorate "$@"
else
  (( $+functions[compdef] )) || { autoload -Uz compinit && compinit; }
  compdef _quorate quorate
fi`;

function fishScript(levels: readonly Level[], withValue: readonly string[]): string {
  const cases = levels.map(
    ({ path, words }) => `    case '${path}'\n      string split ' ' -- '${words.join(' ')}'`,
  );
  return `function _quorate_words
  switch "$argv"
${cases.join('\n')}
    case '*'
      return 1
  end
end
function _quorate
  set -l path
  set -l skip
  for word in (commandline -opc)[2..]
    if test -n "$skip"
      set skip
    else if test "$word" = --
      return
    else if contains -- $word ${withValue.join(' ')}
      set skip 1
    else if _quorate_words $path $word >/dev/null
      set -a path $word
    end
  end
  test -n "$skip"; or _quorate_words $path
end
complete -c quorate -a '(_quorate)'`;
}
