/**
 * `npm run bench` compares Quorate with a plain Durable Object and etcd on this machine. It prints
 * tables and JSON lines, and finishes within five minutes. It reports missed targets but does not
 * fail on them. docs/reference/benchmarks.md explains each row.
 */
import { writeFileSync } from 'node:fs';
import { protocolOf } from './contenders/contender.ts';
import { startContenders } from './contenders/contenders.ts';
import { startGrpcLoad } from './load/grpc-load.ts';
import { findLoadGenerator } from './load/load.ts';
import { createWorkload } from './load/workload.ts';
import { measureBeside } from './measurements/beside.ts';
import { measureFanOut } from './measurements/fan-out.ts';
import { measureForms } from './measurements/forms.ts';
import { measureLarge } from './measurements/large.ts';
import { measureIdle, measureLedger } from './measurements/ledger.ts';
import { measureCrowd } from './measurements/ledger-crowd.ts';
import { measureOpenLoop } from './measurements/open-loop.ts';
import { type Options, parseOptions, usage } from './measurements/options.ts';
import { measurePutLifetimes } from './measurements/put-lifetime.ts';
import { measureThroughput } from './measurements/throughput.ts';
import { docsTables, type Results } from './report/docs-tables.ts';
import { machineFacts } from './report/machine.ts';
import {
  besideTable,
  fanOutTable,
  formsTable,
  grpcTable,
  idleText,
  largeTable,
  ledgerTable,
  machineText,
  openLoopTable,
  putLifetimeTable,
  targetTable,
  throughputTable,
} from './report/report.ts';
import { checkTargets } from './report/targets.ts';
import { repoRoot, workDirectory } from './support/children.ts';

/** The duration of the ledger, excluding its idle part. */
const ledgerSeconds = 25;
const fanOutSeconds = 60;
/** A sample for the manual is long enough to include several full garbage collections. */
const openLoopSeconds = { usual: 3, docs: 30 };
/** The total for both operations of all contenders. */
const openLoopsSeconds = 25;
const largeSeconds = 50;
/**
 * The idle time with many watchers and leases. `crowdSeconds` is the additional time to create them
 * and measure.
 */
const crowdIdleSeconds = 20;
const crowdSeconds = 25;

async function run(options: Options): Promise<void> {
  const begin = performance.now();
  const log = (text: string) => {
    const seconds = ((performance.now() - begin) / 1000).toFixed(0).padStart(3);
    process.stderr.write(`${seconds} s  ${text}\n`);
  };
  const jsonLines: string[] = [];
  const emit = (line: object) => jsonLines.push(JSON.stringify(line));

  const finish = () => {
    console.log(`\n${jsonLines.join('\n')}`);
    if (options.jsonFile !== null) writeFileSync(options.jsonFile, `${jsonLines.join('\n')}\n`);
    log('done');
  };

  const directory = workDirectory();
  const workload = createWorkload(directory);
  const generators = {
    json: findLoadGenerator(),
    grpc: startGrpcLoad(workload, options.grpcConnections),
  };
  const facts = machineFacts(directory, generators);
  emit({ bench: 'machine', ...facts });
  console.log(machineText(facts));

  if (options.putLifetimeOnly) {
    const lifetimeLines = await measurePutLifetimes(directory, log);
    for (const line of lifetimeLines) emit(line);
    console.log(`\n${putLifetimeTable(lifetimeLines)}`);
    return finish();
  }

  if (options.forms) {
    const { rounds, forms } = options;
    const lines = await measureForms({ directory, load: generators.json, rounds, ...forms, log });
    for (const line of lines) emit(line);
    console.log(`\n${formsTable(lines)}`);
    return finish();
  }

  const results: Results = { throughput: [], openLoop: [], fanOut: [] };
  if (options.beside) {
    const { beside } = options;
    const { compared, paced } = await measureBeside({
      beside,
      directory,
      workload,
      generators,
      log,
    });
    for (const line of [...compared, ...paced]) emit(line);
    console.log(`\n${besideTable(compared)}\n`);
    if (paced.length > 0) console.log(openLoopTable(paced));
    if (!options.docs) return finish();
  }

  const budgetBegin = performance.now();
  const contenders = await startContenders(options.only, directory, log);
  const { measured, quorate } = contenders;

  const withLedger = options.ledger && quorate !== null;
  const reservedSeconds =
    (withLedger ? ledgerSeconds + crowdSeconds + crowdIdleSeconds + options.idleSeconds : 0) +
    (options.watchers.length > 0 ? fanOutSeconds : 0) +
    (options.rate > 0 ? openLoopsSeconds : 0) +
    (options.largeRounds > 0 ? largeSeconds : 0);
  const deadline = budgetBegin + (options.budgetSeconds - reservedSeconds) * 1000;
  const lines = await measureThroughput({
    contenders: measured,
    workload,
    generators,
    options,
    deadline,
    log,
  });
  results.throughput = lines;
  for (const line of lines) emit(line);
  if (lines.length > 0) console.log(`\n${throughputTable(lines)}`);
  if (lines.some(({ contender }) => protocolOf[contender] === 'grpc'))
    console.log(`\n${grpcTable(lines)}`);
  const targets = checkTargets(lines);
  for (const line of targets) emit(line);
  if (targets.length > 0) console.log(`\n${targetTable(targets)}`);

  const watched = measured.filter(({ name }) => name === 'quorate' || name === 'etcd');
  if (options.rate > 0) {
    const openLoopContenders = options.docs
      ? measured.filter(({ name }) => name === 'nodes' || name === 'etcd-nodes')
      : measured.filter(({ name, headers }) => name !== 'worker' && !headers);
    const seconds = openLoopSeconds[options.docs ? 'docs' : 'usual'];
    const pace = { perSecond: options.rate, seconds };
    const paced = await measureOpenLoop({ contenders: openLoopContenders, workload, ...pace, log });
    results.openLoop = paced;
    for (const line of paced) emit(line);
    console.log(`\n${openLoopTable(paced)}`);
  }
  if (options.largeRounds > 0 && watched.length > 0) {
    const large = await measureLarge(watched, options.largeRounds, log);
    for (const line of large) emit(line);
    console.log(`\n${largeTable(large)}`);
  }
  if (options.watchers.length > 0 && watched.length > 0) {
    const fanOut = await measureFanOut({ contenders: watched, watchers: options.watchers, log });
    results.fanOut = fanOut;
    for (const line of fanOut) emit(line);
    console.log(`\n${fanOutTable(fanOut)}`);
  }

  if (withLedger && quorate !== null) {
    log('cost ledger');
    const ledger = await measureLedger(quorate, workload);
    for (const line of ledger) emit(line);
    console.log(`\n${ledgerTable(ledger)}`);
    if (options.idleSeconds > 0) {
      log(`idle for ${options.idleSeconds} s`);
      const idle = await measureIdle(quorate, options.idleSeconds);
      emit(idle);
      console.log(`\n${idleText(idle)}`);
      log('cost ledger with many watchers and leases');
      const seconds = Math.min(options.idleSeconds, crowdIdleSeconds);
      const crowd = await measureCrowd(quorate, workload, seconds);
      for (const line of [...crowd.ledger, crowd.idle]) emit(line);
      console.log(`\n${ledgerTable(crowd.ledger)}\n\n${idleText(crowd.idle)}`);
    }
  }

  await contenders.stop();
  finish();
  if (options.docs) console.log(`\n${docsTables(results)}`);
}

process.chdir(repoRoot);
try {
  const options = parseOptions(process.argv.slice(2));
  if (options === null) console.log(usage);
  else await run(options);
  process.exit(0);
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exit(1);
}
