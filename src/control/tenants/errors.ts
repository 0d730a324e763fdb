/** The ways in which an operation on a tenant is refused. The router maps them to HTTP. */
import type { Refused } from '../../group/answer.ts';
import type { Tenant } from './record.ts';

/** `contended`: other requests kept changing the record. */
export type TenantProblem = 'invalid' | 'exists' | 'not-found' | 'not-ready' | 'contended';

export class TenantError extends Error {
  override readonly name = 'TenantError';
  readonly problem: TenantProblem;
  /** The tenant that is in the way. */
  readonly tenant: Tenant | undefined;

  constructor(problem: TenantProblem, message: string, tenant?: Tenant) {
    super(message);
    this.problem = problem;
    this.tenant = tenant;
  }
}

/** The source of a clone can never supply the snapshot, for example because it was compacted. */
export class SourceError extends TenantError {
  readonly error: Refused['error'];

  constructor({ error, detail }: Pick<Refused, 'error' | 'detail'>) {
    super('invalid', detail);
    this.error = error;
  }
}
