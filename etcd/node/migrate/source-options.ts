/** How to connect to the etcd that is being migrated. */
import type { Certificates } from '../../../cli/commands/transport.ts';

export interface User {
  readonly name: string;
  readonly password: string;
}

export interface SourceOptions extends Certificates {
  readonly endpoints: readonly URL[];
  readonly user: User | null;
  readonly skipsVerification: boolean;
}
