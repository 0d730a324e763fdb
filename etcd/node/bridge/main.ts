/** The entry point of `npm run bridge`. See options.ts for the flags. */
import { runBridge } from './run.ts';

await runBridge(process.argv.slice(2));
