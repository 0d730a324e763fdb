/**
 * What a scenario can say of a group that lives: one entry of the table for each command.
 */
import { members } from '../../support/group.ts';
import { fraction, letters, match, natural, none, pairs, UsageError, word } from './arguments.ts';
import {
  crash,
  deliver,
  expectSome,
  member,
  only,
  picked,
  selection,
  textOf,
  type World,
} from './delivery.ts';
import { showHead } from './print.ts';
import type { Described } from './setup.ts';

type Command = (world: World, words: readonly string[]) => void;

export const commands: Readonly<Record<string, Described<Command>>> = {
  // Inputs of members.
  suspect: {
    usage: 'suspect A',
    about: 'Reports to A that a client could not reach the leader.',
    run: ({ group }, words) => group.suspect(only(group, words)),
  },
  propose: {
    usage: 'propose A some text',
    about: 'Proposes a write at A.',
    run: ({ group }, words) => {
      const id = member(group, words);
      const result = group.propose(id, textOf(words.slice(1)));
      if (!result.ok) group.record(`${id} refuses: ${result.reason}`);
    },
  },
  read: {
    usage: 'read A',
    about: 'Starts a linearizable read at A. Reads are numbered from 1.',
    run: ({ group }, words) => {
      const id = only(group, words);
      if (group.read(id) === null) group.record(`${id} refuses the read`);
    },
  },
  unreachable: {
    usage: 'unreachable A B',
    about: 'Notifies A that a message to B could not be delivered.',
    run: ({ group }, words) => {
      none(words, 2);
      group.unreachable(member(group, words), member(group, words, 1));
    },
  },
  change: {
    usage: 'change A voters=ABD [learners=E]',
    about: 'Requests a membership change at A.',
    run: ({ group }, words) => {
      const id = member(group, words);
      const given = pairs(words.slice(1), ['voters', 'learners']);
      const wanted = (kind: string) => letters(given.get(kind) ?? '');
      const result = group.change(id, wanted('voters'), wanted('learners'));
      if (!result.ok) group.record(`${id} refuses: ${result.reason}`);
    },
  },
  transfer: {
    usage: 'transfer A B',
    about: 'Transfers leadership from A to B. A transfer to A itself cancels one in progress.',
    run: ({ group }, words) => {
      none(words, 2);
      const id = member(group, words);
      const result = group.transfer(id, member(group, words, 1));
      if (result !== 'ok') group.record(`${id} refuses: ${result}`);
    },
  },
  prefer: {
    usage: 'prefer BCA',
    about: 'Sets the preferred leaders on all members, best first.',
    run: ({ group }, words) => {
      none(words, 1);
      const order = members(letters(word(words, 0, 'the order')));
      for (const id of group.ids) group.core(id).preferLeaders(order);
    },
  },
  compact: {
    usage: 'compact A 10',
    about: 'Truncates A’s log up to this index, except for entries that are still needed.',
    run: ({ group }, words) => {
      none(words, 2);
      const id = member(group, words);
      const isShorter = group.compact(id, natural(word(words, 1, 'the index')));
      const { index, term } = group.storage(id).start;
      group.record(isShorter ? `${id}’s log begins after ${index}/${term}` : `${id} keeps its log`);
    },
  },
  repair: {
    usage: 'repair A',
    about: 'Fires A’s repair alarm, which retries unreachable members.',
    run: ({ group }, words) => group.repair(only(group, words)),
  },
  standDown: {
    usage: 'standDown A',
    about: 'Makes A unable to apply committed entries.',
    run: ({ group }, words) => {
      const id = only(group, words);
      group.standDown(id);
      group.recordChange(id);
    },
  },
  tick: {
    usage: 'tick A',
    about: 'Fires A’s timer now, even if it is not due.',
    run: ({ group }, words) => group.tick(only(group, words)),
  },

  // Messages under way.
  deliver: {
    usage: 'deliver [all | each | together] [A>B] [append]',
    about:
      'Delivers the oldest match. `each`: all current matches. `together`: those in one turn. `all`: later matches too.',
    run: deliver,
  },
  drop: {
    usage: 'drop [all] [A>B] [append]',
    about: 'Drops the oldest matching message, or all of them.',
    run: ({ group }, words) => {
      for (const message of picked(group, words)) group.record(`lost: ${showHead(message)}`);
    },
  },
  duplicate: {
    usage: 'duplicate [all] [A>B] [append]',
    about: 'Sends a copy of the message, leaving the original in place.',
    run: ({ group }, words) => {
      const { all, which } = selection(words);
      const found = group.pool.filter(which.matches).slice(0, all ? undefined : 1);
      expectSome(group, which, found.length);
      group.pool.push(...found.map((message) => ({ ...message })));
      for (const message of found) group.record(`twice: ${showHead(message)}`);
    },
  },
  hold: {
    usage: 'hold [all] [A>B] [append]',
    about: 'Delays the message until it is released.',
    run: ({ group }, words) => {
      const messages = picked(group, words);
      group.hold(messages);
      for (const message of messages) group.record(`held: ${showHead(message)}`);
    },
  },
  release: {
    usage: 'release [A>B] [append]',
    about: 'Puts matching held messages back in flight.',
    run: ({ group }, words) => {
      const which = match(words);
      const messages = group.release(which.matches);
      if (messages.length === 0) throw new UsageError(`nothing held matches '${which.text}'`);
      for (const message of messages) group.record(`under way again: ${showHead(message)}`);
    },
  },
  isolate: {
    usage: 'isolate AB',
    about:
      'Partitions these members from the rest, and drops messages in flight across the partition.',
    run: ({ group }, words) => {
      none(words, 1);
      const names = letters(word(words, 0, 'the members'));
      for (const name of names) group.life(name);
      group.isolate(...names);
    },
  },
  cut: {
    usage: 'cut A>B',
    about: 'Breaks the link in this direction only.',
    run: ({ group }, words) => {
      none(words, 1);
      const ends = /^([A-Z])>([A-Z])$/.exec(word(words, 0, 'the link'));
      if (!ends) throw new UsageError(`'${words[0]}' is not a link like A>B`);
      group.cutLink(ends[1] ?? '', ends[2] ?? '');
    },
  },
  lose: {
    usage: 'lose [A>B] [append]',
    about: 'Drops all matching messages that are sent from now on.',
    run: ({ group }, words) => {
      group.loses = match(words).matches;
    },
  },
  heal: {
    usage: 'heal',
    about: 'Undoes `isolate`, `cut` and `lose`.',
    run: ({ group }, words) => {
      none(words, 0);
      group.heal();
      group.loses = () => false;
    },
  },

  // Time.
  pass: {
    usage: 'pass 500',
    about: 'Advances time by this many milliseconds, firing timers and delivering messages.',
    run: ({ group }, words) => {
      none(words, 1);
      group.pass(natural(word(words, 0, 'milliseconds')));
    },
  },
  wait: {
    usage: 'wait 500',
    about: 'Advances time by this many milliseconds, firing timers but delivering no messages.',
    run: ({ group }, words) => {
      none(words, 1);
      group.wait(natural(word(words, 0, 'milliseconds')));
    },
  },
  rest: {
    usage: 'rest',
    about: 'Advances time until all members are idle.',
    run: ({ group }, words) => {
      none(words, 0);
      const since = group.now;
      group.rest();
      group.record(`all rest after ${group.now - since}`);
    },
  },
  dice: {
    usage: 'dice A 0.9',
    about: 'Sets A’s random timeouts, from the minimum (0) to twice the minimum (1).',
    run: ({ group }, words) => {
      none(words, 2);
      group.dice.faces.set(member(group, words), fraction(word(words, 1, 'a number below 1')));
    },
  },

  // Lives and storage.
  join: {
    usage: 'join D',
    about: 'Adds an empty slot that knows only the founding members.',
    run: ({ group }, words) => {
      none(words, 1);
      const name = letters(word(words, 0, 'its name'));
      if (name.length !== 1 || group.ids.some((id) => id === name))
        throw new UsageError(`'${name}' is not one new member`);
      group.join(name);
    },
  },
  restart: {
    usage: 'restart AB',
    about: 'Restarts the members, which keep only their storage.',
    run: ({ group }, words) => {
      none(words, 1);
      const names = letters(word(words, 0, 'the members'));
      for (const name of names) group.life(name);
      group.restart(...names);
    },
  },
  crash: {
    usage: 'crash A during propose x | read | suspect | tick | deliver [A>B] [append]',
    about: 'Crashes A during that turn, before anything is saved or sent.',
    run: crash,
  },
  supersede: {
    usage: 'supersede A',
    about: 'Starts a new instance of A. The old one keeps running but cannot save.',
    run: ({ group }, words) => {
      group.supersede(only(group, words));
    },
  },
  backup: {
    usage: 'backup A',
    about: 'Copies A’s storage.',
    run: ({ group, backups }, words) => {
      const id = only(group, words);
      backups.set(id, group.storage(id).copy());
    },
  },
  restore: {
    usage: 'restore A',
    about: 'Restarts A from the copy of its storage, keeping its boot number.',
    run: ({ group, backups }, words) => {
      const id = only(group, words);
      const backup = backups.get(id);
      if (!backup) throw new UsageError(`there is no backup of ${id}`);
      const { boot } = group.storage(id);
      group.storage(id).restore(backup);
      group.storage(id).boot = boot;
      // What follows is what the invariants forbid: the scenario shows who notices.
      group.isChecked = false;
      group.restart(id);
    },
  },

  // Looking, and not looking.
  status: {
    usage: 'status [AB]',
    about: 'Prints each member’s role, term, log and commit index, and a leader’s followers.',
    run: ({ group }, words) => {
      none(words, 1);
      for (const id of letters(words[0] ?? group.ids.join(''))) group.recordStatus(id);
    },
  },
  lead: {
    usage: 'lead A',
    about: 'Elects A, lets the group become idle and waits a second. Prints only the result.',
    run: ({ group }, words) => {
      const id = only(group, words);
      group.lead(id);
      group.takeLines();
      group.recordStatus(id);
    },
  },
  elect: {
    usage: 'elect A',
    about: 'Elects A and leaves its first appends in flight. Prints only the result.',
    run: ({ group }, words) => {
      const id = only(group, words);
      group.elect(id);
      group.takeLines();
      group.recordStatus(id);
    },
  },
};
