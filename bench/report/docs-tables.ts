/** `--docs`: the Markdown tables of docs/reference/benchmarks.md. */
import type { ContenderName } from '../contenders/contender.ts';
import type { Operation } from '../load/workload.ts';
import type { FanOutLine } from '../measurements/fan-out.ts';
import type { OpenLoopLine } from '../measurements/open-loop.ts';
import { ratio } from '../measurements/ratios.ts';
import type { ThroughputLine } from '../measurements/throughput.ts';

export interface Results {
  throughput: readonly ThroughputLine[];
  openLoop: readonly OpenLoopLine[];
  fanOut: readonly FanOutLine[];
}

type Column<Row> = readonly [heading: string, cell: (row: Row) => string];
/** The lines of all contenders for one operation and number of clients. */
type Load = (name: ContenderName) => ThroughputLine | undefined;
type Figure = keyof ThroughputLine;

const order: readonly Operation[] = ['get', 'put'];
const digitsOf: Partial<Record<Figure, number>> = {
  opsPerSecond: 0,
  cpuUsPerOp: 0,
  p50Ms: 1,
};

export function docsTables({ throughput, openLoop, fanOut }: Results): string {
  const loads = order.flatMap((op) =>
    throughput
      .filter((line) => line.contender === 'quorate' && line.op === op)
      .map(({ clients }): Load => {
        const lines = throughput.filter((line) => line.op === op && line.clients === clients);
        return (name) => lines.find(({ contender }) => contender === name);
      }),
  );
  const label: Column<Load> = ['Operation, clients', (load) => labelOf(load('quorate'))];
  const column = (heading: string, name: ContenderName, figure: Figure): Column<Load> => [
    heading,
    (load) => number(load(name)?.[figure], digitsOf[figure] ?? 2),
  ];
  const versusBase = (heading: string, name: ContenderName) => column(heading, name, 'cpuToBase');
  const latency = (name: ContenderName) => (op: Operation) => {
    const line = openLoop.find((candidate) => candidate.contender === name && candidate.op === op);
    return `${number(line?.p50Ms, 1)}, ${number(line?.p99Ms, 1)}`;
  };
  const lastOfEtcd = ({ watchers }: FanOutLine) =>
    fanOut.find((candidate) => candidate.contender === 'etcd' && candidate.watchers === watchers)
      ?.lastMs ?? null;
  const sections = {
    'Throughput and latency': markdown(loads, [
      label,
      column('Requests/s', 'quorate', 'opsPerSecond'),
      column('p50 (ms)', 'quorate', 'p50Ms'),
      column('CPU time (µs)', 'quorate', 'cpuUsPerOp'),
      column('CPU time vs. worker', 'quorate', 'cpuToWorker'),
      column('Throughput vs. plain', 'quorate', 'ratioToPlain'),
      column('Throughput vs. etcd', 'quorate', 'ratioToEtcd'),
      column("Bridge vs. etcd's gRPC", 'bridge', 'ratioToEtcdGrpc'),
    ]),
    'Ports and authentication': markdown(loads, [
      label,
      column('Shared port (requests/s)', 'shared', 'opsPerSecond'),
      versusBase('Shared port (CPU time)', 'shared'),
      versusBase('API token (CPU time)', 'token'),
      versusBase('etcd user (CPU time)', 'user'),
    ]),
    'One member': markdown(loads, [
      label,
      column('etcd (requests/s)', 'etcd-single', 'opsPerSecond'),
      column('HTTP-only port (requests/s)', 'single', 'opsPerSecond'),
      column('HTTP-only port vs. etcd', 'single', 'ratioToEtcd'),
      column('Shared port (requests/s)', 'single-shared', 'opsPerSecond'),
      column('Shared port vs. etcd', 'single-shared', 'ratioToEtcd'),
    ]),
    'Three nodes': markdown(loads, [
      label,
      column('Quorate (requests/s)', 'nodes', 'opsPerSecond'),
      column('etcd (requests/s)', 'etcd-nodes', 'opsPerSecond'),
      column('Ratio', 'nodes', 'ratioToEtcd'),
      column('With local reads (requests/s)', 'local-nodes', 'opsPerSecond'),
      column('Ratio with local reads', 'local-nodes', 'ratioToEtcd'),
    ]),
    'Latency at a fixed rate': markdown(order, [
      ['Operation', (op) => op],
      ['Quorate p50, p99 (ms)', latency('nodes')],
      ['etcd p50, p99 (ms)', latency('etcd-nodes')],
    ]),
    Watches: markdown(
      fanOut.filter(({ contender }) => contender === 'quorate'),
      [
        ['Watchers', ({ watchers }) => number(watchers, 0)],
        ['Quorate (ms)', ({ lastMs }) => number(lastMs, 0)],
        ['etcd (ms)', (line) => number(lastOfEtcd(line), 0)],
        ['Ratio', (line) => number(ratio(line.lastMs, lastOfEtcd(line)), 2)],
      ],
    ),
  };
  return Object.entries(sections)
    .map(([title, table]) => `## ${title}\n\n${table}`)
    .join('\n\n');
}

function labelOf(line?: Pick<ThroughputLine, 'op' | 'clients'>): string {
  return `${line?.op}, ${line?.clients}`;
}

function number(value: unknown, digits: number): string {
  const format = { minimumFractionDigits: digits, maximumFractionDigits: digits };
  return typeof value === 'number' ? value.toLocaleString('en-US', format) : 'Not measured';
}

function markdown<Row>(rows: readonly Row[], columns: readonly Column<Row>[]): string {
  const line = (cells: readonly string[]) => `| ${cells.join(' | ')} |`;
  return [
    line(columns.map(([heading]) => heading)),
    `|${'---|'.repeat(columns.length)}`,
    ...rows.map((row) => line(columns.map(([, cell]) => cell(row)))),
  ].join('\n');
}
