/**
 * Checks the table of etcdctl's features (etcdctl/table.md): it has every command and flag in
 * etcdctl's help, and a test compares each row marked "same". docs/etcd/etcd-clients.md lists the rest.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { isEtcdctlMissing } from './etcdctl/run.ts';

const isMissing = isEtcdctlMissing();
const verdicts = ['same', 'not offered'];

/** The test files for commands that are not in the command lists. */
const ownTests: Readonly<Record<string, string>> = {
  'make-mirror': 'etcdctl-mirror.test.ts',
  'check perf': 'etcdctl-check.test.ts',
};

/** A command may have several rows, and a line of the table may cover several commands. */
interface Row {
  /** Null for a global flag. */
  readonly command: string | null;
  readonly flags: readonly string[];
  readonly verdict: string;
}

/** Returns the words that a cell has in backticks. */
const words = (cell: string) =>
  [...cell.matchAll(/`([^`]+)`/g)].flatMap(([, text = '']) => text.split(' '));

function rowsOfTable(): Row[] {
  return readFileSync('test/methods/etcd/etcdctl/table.md', 'utf8')
    .split('\n')
    .filter((line) => line.startsWith('| `'))
    .flatMap((line): Row[] => {
      const [first = '', second = '', third = ''] = line
        .split('|')
        .slice(1)
        .map((cell) => cell.trim());
      if (first.startsWith('`-')) return [{ command: null, flags: words(first), verdict: second }];
      const flags = words(second);
      return first.split(', ').map((name) => ({
        command: words(name).join(' '),
        flags,
        verdict: third,
      }));
    });
}

interface Help {
  readonly commands: readonly string[];
  readonly flags: readonly string[];
}

function helpOf(command: string): Help {
  const env = { ...process.env, ETCDCTL_API: '3' };
  const args = [...command.split(' ').filter((word) => word !== ''), '--help'];
  const { stdout } = spawnSync('etcdctl', args, { env, encoding: 'utf8' });
  const local = stdout.split('GLOBAL OPTIONS:')[0] ?? '';
  const [, commands = ''] = local.split('\nCOMMANDS:\n');
  return {
    commands: [...commands.matchAll(/^\t(\S.*?)\t/gm)].map(([, name = '']) => name),
    flags: [...local.matchAll(/^ +(?:(-\w), )?(--[\w-]+)/gm)].flatMap(([, short, long = '']) =>
      short === undefined ? [long] : [long, short],
    ),
  };
}

const isNotHelp = (flag: string) => flag !== '--help' && flag !== '-h';
const rows = rowsOfTable();

const commands = isMissing ? [] : helpOf('').commands;

it('docs/etcd/etcd-clients.md names each command that is not offered, and no other', () => {
  const [, list = ''] =
    /^Not supported: (.*?)\.\n/ms.exec(readFileSync('docs/etcd/etcd-clients.md', 'utf8')) ?? [];
  const listed = [...list.matchAll(/`([^`]+)`/g)].map(([, command = '']) => command);
  const missing = rows
    .filter(({ verdict }) => verdict === 'not offered')
    // If the command also has a "same" row, it is unsupported only with these flags.
    .map(({ command, flags }) =>
      rows.some((row) => row.command === command && row.verdict === 'same')
        ? [command, ...flags].join(' ')
        : command,
    );
  expect(listed.sort()).toEqual(missing.sort());
});

describe.skipIf(isMissing)('the table has', () => {
  it('every command of etcdctl, and no other', () => {
    const listed = rows.flatMap(({ command }) => (command === null ? [] : [command]));
    expect([...new Set(listed)].sort()).toEqual([...commands].sort());
    expect(commands.length).toBeGreaterThan(40);
  });

  it.each(commands)('every flag of %s, and no other', (command) => {
    const listed = rows.filter((row) => row.command === command).flatMap(({ flags }) => flags);
    const [group = ''] = command.split(' ');
    const inherited = command.includes(' ') ? helpOf(group).flags : [];
    const flags = new Set([...helpOf(command).flags, ...inherited].filter(isNotHelp));
    expect([...listed].sort()).toEqual([...flags].sort());
  });

  it('every global flag', () => {
    const listed = rows.filter(({ command }) => command === null).flatMap(({ flags }) => flags);
    expect([...listed].sort()).toEqual([...helpOf('').flags].sort());
  });

  it('a verdict of "same" or "not offered" in every row', () => {
    expect(rows.filter(({ verdict }) => !verdicts.includes(verdict))).toEqual([]);
  });
});

/** The compared command lines, split into parts with one etcdctl call each. */
const compared = ['commands.txt', 'cluster.txt', 'tls.txt']
  .flatMap((file) => readFileSync(`test/methods/etcd/etcdctl/${file}`, 'utf8').split('\n'))
  .filter((line) => line !== '' && !line.startsWith('#'))
  .flatMap((line) => line.split(/(?=\betcdctl )/))
  .filter((part) => part.startsWith('etcdctl '))
  // Keeps the text up to the next shell command. This may cut a quoted string, but those contain no
  // flags.
  .map((part) => ` ${part.split(/[;|]/)[0]} `);

function isCompared(command: string | null, flag: string | undefined): boolean {
  const file = command === null ? undefined : ownTests[command];
  if (file !== undefined)
    return flag === undefined || readFileSync(`test/methods/etcd/${file}`, 'utf8').includes(flag);
  const hasWord = (part: string, word: string) => new RegExp(` ${word}[= ]`).test(part);
  return compared.some(
    (part) => (command === null || part.includes(` ${command} `)) && (!flag || hasWord(part, flag)),
  );
}

describe.skipIf(isMissing)('a test compares each row that is marked "same":', () => {
  const same = rows.filter(({ verdict }) => verdict !== 'not offered');

  it.each(same.map(({ command, flags }) => [command ?? flags[0], command, flags] as const))(
    '%s',
    (_, command, flags) => {
      if (command !== null) expect(isCompared(command, undefined)).toBe(true);
      const missing = flags.filter((flag) => flag.startsWith('--') && !isCompared(command, flag));
      expect(missing).toEqual([]);
    },
  );
});
