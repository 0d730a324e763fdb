/**
 * `npm run serve`: `quorate serve`, with the Worker built from the current sources.
 * `npm run serve -- --help` lists the flags and variables.
 *
 * Prints its URLs when it is ready. Exits with status 0 on SIGTERM and SIGINT, after workerd has
 * stopped, and with status 1 if it cannot start or workerd exits by itself.
 */
import { Command } from 'commander';
import { defineServe } from '../self-hosted/node/serve.ts';
import { buildWorker, stopBuilding } from './build-worker.ts';

const worker = async () => {
  const built = await buildWorker();
  await stopBuilding();
  return built;
};
const command = new Command('npm run serve --');
defineServe(command, { worker, keepsHttpOnlyUrl: true });
await command.parseAsync();
