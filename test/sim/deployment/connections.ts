/** Connections that stay open while their tenant's name changes hands. None may call another customer's group. */
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import { Connection, connectionKinds } from '../connections.ts';
import { type Run, Violation } from './run.ts';
import { Route } from './sites.ts';

interface Open {
  readonly connection: Connection;
  readonly text: string;
  readonly route: Route;
  /** The origin of the tenant that had the name when the connection was opened. */
  readonly origin: string;
}

export class OpenConnections {
  private readonly run: Run;
  private readonly name: string;
  private readonly open: Open[] = [];

  constructor(run: Run, name: string) {
    this.run = run;
    this.name = name;
  }

  /** Opens a batch socket and one other connection. Neither has a credential that a tenant checks. */
  async add(): Promise<void> {
    const { run, name } = this;
    const { holder, record } = run.ledger.current(name);
    if (holder === null || name === defaultTenant) return;
    const origin = run.ledger.originOf(name, holder);
    const titles = Object.keys(connectionKinds) as (keyof typeof connectionKinds)[];
    for (const title of ['batch socket', run.random.pick(titles)] as const) {
      const [site, route] = [run.anyRouter(), new Route()];
      const selected = record && run.chance(0.4) ? { id: origin } : name;
      const onlyTenant = run.chance(0.7) ? selected : undefined;
      const text = run.log(
        `router ${site}: a ${title} to ${holder}, confined to ${JSON.stringify(onlyTenant)}`,
      );
      const connection = new Connection(
        connectionKinds[title],
        onlyTenant ? '' : `/t/${name}`,
        onlyTenant ? {} : { authorization: 'Bearer secret' },
        (request) => run.fleet.serve(site, request, route, { onlyTenant }),
      );
      await Promise.race([connection.opened, run.fleet.sleep(10_000)]);
      if (run.chance(0.5)) connection.use();
      // A job may have passed the name on meanwhile.
      if (run.ledger.current(name).holder !== holder) connection.close();
      else this.open.push({ connection, text, route, origin });
      route.moves.length = 0;
    }
  }

  async useAndCheck(): Promise<void> {
    const { run, name } = this;
    const { holder } = run.ledger.current(name);
    for (const { connection, origin } of this.open) {
      if (connection.socket?.isOpen && holder && run.ledger.originOf(name, holder) !== origin)
        run.events.add('socket outlives its customer');
      connection.use();
    }
    await run.fleet.sleep(20 * run.fleet.layout.distanceMs);
    this.check();
  }

  check(): void {
    for (const { text, route, origin } of this.open)
      for (const id of route.moves) {
        if (this.run.ledger.originOf(this.name, id) !== origin)
          throw new Violation(`a connection has reached ${id}, another customer: ${text}`);
        this.run.events.add('connection follows its customer');
      }
  }

  close(): void {
    for (const { connection } of this.open) connection.close();
  }
}
