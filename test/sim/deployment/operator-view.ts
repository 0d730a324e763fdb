/** What an operator is told: the webhook's messages, and the list of tenants that need attention. */
import type { Reason } from '../../../src/control/rows/alerts.ts';
import { type Run, Violation } from './run.ts';

interface Entry {
  readonly name: string;
  readonly attention: readonly Reason[];
}

export class OperatorView {
  /** By `webhook-id`, because a message may arrive twice. */
  private readonly messages = new Map<string | null, { timestamp: string; data: Entry }>();
  private readonly run: Run;

  /** Create it before the first request. */
  constructor(run: Run) {
    this.run = run;
    const fetch = async (_: string, { headers, body }: RequestInit) => {
      const message = JSON.parse(String(body));
      run.log(`alert: ${message.text}`);
      this.messages.set(new Headers(headers).get('webhook-id'), message);
      return new Response();
    };
    Object.assign(run.fleet.vars, { ALERT_URL: 'https://pager.example/', ALERTS: { fetch } });
  }

  /** The reasons in each of the tenant's alerts, in the order of their events. */
  alertsOf(name: string, sinceMs = 0): (readonly Reason[])[] {
    return [...this.messages.values()]
      .filter(({ timestamp, data }) => data.name === name && Date.parse(timestamp) >= sinceMs)
      .sort((a, b) => Date.parse(a.timestamp) - Date.parse(b.timestamp))
      .map(({ data }) => data.attention);
  }

  async listed(name: string): Promise<readonly Reason[]> {
    const { json } = await this.run.insist('GET', '/admin/tenants?attention=1');
    const entries: Entry[] = [...json.items, ...(json.built_in ?? [])];
    return entries.find((entry) => entry.name === name)?.attention ?? [];
  }

  /** Requires that both the last alert and the list have this reason, or none if it is 'healthy'. */
  async require(name: string, state: Reason | 'healthy'): Promise<void> {
    const views = { webhook: this.alertsOf(name).at(-1) ?? [], list: await this.listed(name) };
    for (const [view, reasons] of Object.entries(views))
      if (state === 'healthy' ? reasons.length > 0 : !reasons.includes(state))
        throw new Violation(this.run.log(`${name} is ${state}, but the ${view} has [${reasons}]`));
  }
}
