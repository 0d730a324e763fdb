/**
 * Reuses the stubs of one self-hosted member, or of one long-lived request. No other may use them.
 *
 * workerd charges V8 32 KB for each stub that they have used, until a full garbage collection.
 * With a new stub for each message, that collection would run every few hundred messages.
 *
 * A stub carries one call at a time. It is reused only right after a success, because it stays broken
 * once its object has crashed.
 */

import type { MemberStub, StubPool } from '../../src/common/runtime/stubs.ts';
import { RecentMap } from '../../src/common/util/recent-map.ts';

const idleMsMax = 100;
const stubsMax = 256;

export class ReusedStubs implements StubPool {
  private readonly now: () => number;
  /** By the object's slot or name. Null while the stub is in use, and after it has failed. */
  private readonly idle = new RecentMap<
    number | string,
    { stub: MemberStub; sinceMs: number } | null
  >(stubsMax);

  constructor(now: () => number) {
    this.now = now;
  }

  stubOf(object: string, create: () => MemberStub): MemberStub {
    const fetch = (url: string, init?: RequestInit) =>
      this.use(object, create, (stub) => stub.fetch(url, init));
    return { fetch: fetch as MemberStub['fetch'] };
  }

  async use<T>(
    object: number | string,
    create: () => MemberStub,
    call: (stub: MemberStub) => Promise<T>,
  ): Promise<T> {
    const last = this.idle.get(object);
    const stub = last && this.now() - last.sinceMs <= idleMsMax ? last.stub : create();
    this.idle.set(object, null);
    const result = await call(stub);
    this.idle.set(object, { stub, sinceMs: this.now() });
    return result;
  }
}
