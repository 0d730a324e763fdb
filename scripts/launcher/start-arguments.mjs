/** `npm start` takes no arguments but --help. The launcher checks that before it installs anything. */
import { writeSync } from 'node:fs';
import { fail } from './processes.mjs';

const help = `Usage: npm start -- [options]

run Quorate under wrangler dev, and rebuild it when a source file changes

Options:
  -h, --help  display help for command

Environment variables:
  PORT                  port to listen on (default: 8787)
  DATA_DIR              directory to store data in (default: .wrangler/state)
  QUORATE_MEMBERS       members of each new tenant: 1, 3 or 5 (default: 3)
  QUORATE_CORS_ORIGINS  comma-separated origins whose pages may call this server, or * for all
  QUORATE_CONSOLE       serve the web console at /console/: on or off (default: on)
  QUORATE_API_TOKEN     replaces the generated token; all requests then need a token, unless
                        QUORATE_OPEN_DEFAULT=true
  WRANGLER_LOG          set it to log to see all of Wrangler's output

The other variables of npm run serve -- --help also work, such as QUORATE_QUOTA_BYTES. The exceptions
are HOST, QUORATE_EVICT_IDLE, QUORATE_AWS_CA_BUNDLE and a directory in QUORATE_BACKUP_TO.
`;

/**
 * Returns only if the server should start.
 * @param {readonly string[]} args
 */
export function checkStartArguments(args) {
  // Unlike npm, pnpm passes on the dashes that precede a script's arguments.
  const words = args[0] === '--' ? args.slice(1) : args;
  if (words.length === 0) return;
  if (words.includes('--help') || words.includes('-h')) {
    writeSync(1, help);
    process.exit(0);
  }
  const option = words.find((word) => /^-./.test(word));
  if (!option) fail(`error: too many arguments. Expected 0 arguments but got ${words.length}.`);
  const advice = /^(--port|-p)\b/.test(option) ? '; set the variable PORT instead' : '';
  fail(`error: unknown option '${option}'${advice}`);
}
