/** Notices which API tokens are used shortly before they expire, for the usage report (usage.ts). */
import {
  type ExpiringToken,
  expiresSoon,
  type TokenReport,
  tokensInUse,
} from '../../common/auth/expiring-tokens.ts';
import type { ApiToken, ShownToken } from '../../common/gen/tenant_pb.js';
import { usageEveryMs } from '../../common/reports/usage.ts';
import type { StateMachine } from '../../kv/state-machine.ts';
import type { Platform } from '../platform.ts';

export class TokenUse {
  /** Counts changes of the report. */
  changes = 0;
  private readonly platform: Pick<Platform, 'wallTime'>;
  private readonly machine: Pick<StateMachine, 'tokens'>;
  /** When to read each token's record again, so that a request costs only this lookup. */
  private readonly checkAt = new Map<string, number>();
  private expiringTokens: ExpiringToken[] = [];
  private revokedTokens: string[] = [];

  constructor(platform: Pick<Platform, 'wallTime'>, machine: Pick<StateMachine, 'tokens'>) {
    this.platform = platform;
    this.machine = machine;
  }

  /** The router has verified the token's signature. A JWT has an identity and no record. */
  used({ id, identity }: ShownToken): void {
    if (identity) return;
    const usedMs = this.platform.wallTime();
    if (usedMs < (this.checkAt.get(id) ?? 0)) return;
    const token = this.machine.tokens.find(id)?.token;
    if (token === undefined) return;
    this.checkAt.set(id, usedMs + usageEveryMs);
    if (!this.expiresSoon(token)) return;
    const use = { id, name: token.name, expiresMs: Number(token.expiresMs), usedMs };
    this.expiringTokens = tokensInUse([this.report, { expiringTokens: [use] }], usedMs);
    this.changes += 1;
  }

  /** Called when a token was created or revoked. */
  changed(token: ApiToken): void {
    if (this.machine.tokens.find(token.id) !== null) return;
    this.checkAt.delete(token.id);
    if (!this.expiresSoon(token)) return;
    this.expiringTokens = this.expiringTokens.filter(({ id }) => id !== token.id);
    this.revokedTokens = [...this.revokedTokens, token.id].slice(-100);
    this.changes += 1;
  }

  get report(): TokenReport {
    const { expiringTokens, revokedTokens } = this;
    return {
      ...(expiringTokens.length > 0 && { expiringTokens }),
      ...(revokedTokens.length > 0 && { revokedTokens }),
    };
  }

  private expiresSoon({ createdMs, expiresMs }: ApiToken): boolean {
    return expiresSoon(Number(createdMs), Number(expiresMs), this.platform.wallTime());
  }
}
