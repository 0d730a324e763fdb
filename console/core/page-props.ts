import type { Caller } from './caller.ts';

/** The props that the frame passes to every page. */
export interface PageProps {
  /** Empty on a page about the deployment. */
  readonly tenant: string;
  /**
   * The user's permissions in the tenant. Null if they cannot be determined, for example while
   * there is no leader.
   */
  readonly caller: Caller | null;
}
