/** Reads at one revision. The first request is linearizable, and chooses that revision. */
import { isCode, QuorateError } from '../errors.ts';
import type { WireItem } from '../item.ts';
import { txnOperationsMax, type WireTxnResult } from '../txn.ts';
import { idOfItem, keyWithId } from './keys.ts';

/** Sends a body to `POST /v1/txn`. */
export type Send = (txn: object) => Promise<WireTxnResult>;

/** The result of a get or a list. */
export interface Page {
  readonly items: readonly WireItem[];
  readonly more?: boolean;
}

export class Snapshot {
  /** Undefined until the first response. */
  revision: number | undefined;
  private tenantId: string | undefined;
  private readonly sendTxn: Send;
  private readonly restart: (key: string) => QuorateError;
  /** The reads that the next request will carry. */
  private next: { readonly reads: object[]; readonly pages: Promise<Page[]> } | undefined;
  private previous: Promise<unknown> = Promise.resolve();

  /** `restart` returns the error for a key that may have expired before the snapshot. */
  constructor(send: Send, restart: (key: string) => QuorateError) {
    this.sendTxn = send;
    this.restart = restart;
  }

  /** Sends a transaction, which fails unless it reaches the tenant of the snapshot. */
  async send(txn: object): Promise<WireTxnResult> {
    if (this.revision && !this.tenantId)
      throw new QuorateError({
        code: 'server-too-old',
        message: 'this transaction needs a server that is newer than 0.6.0; upgrade the server',
      });
    return this.sendTxn({ ...txn, tenant_id: this.tenantId });
  }

  /** Reads share a request if they start together, or while the previous request is in flight. */
  read(operation: object): Promise<Page> {
    if (!this.next) {
      const reads: object[] = [];
      const pages = this.previous.then(() => {
        this.next = undefined;
        return this.readAll(reads, true);
      });
      this.next = { reads, pages };
      this.previous = pages;
    }
    const at = this.next.reads.push(operation) - 1;
    return this.next.pages.then((pages) => pages[at] as Page);
  }

  /** Reads at the snapshot's revision, or at the newest one. */
  private async readAll(reads: readonly object[], atSnapshot: boolean): Promise<Page[]> {
    const pages: Page[] = [];
    const leased: WireItem[] = [];
    for (let count = txnOperationsMax; pages.length < reads.length; ) {
      const revision = atSnapshot ? this.revision : undefined;
      const then = reads
        .slice(pages.length, pages.length + count)
        .map((read) => ({ ...read, revision }));
      try {
        const response = await this.send({ then });
        this.revision ??= response.revision;
        this.tenantId = response.tenant_id;
        for (const page of response.results.map(pageOf)) {
          pages.push(page);
          // `expires_at` is not enough. It is missing if the key has shared a deadline that is over.
          if (revision && response.revision > revision)
            leased.push(...page.items.filter(({ lease }) => lease));
        }
      } catch (error) {
        if (!isCode(error, 'reply-too-large') || then.length === 1) throw error;
        count = Math.ceil(then.length / 4);
      }
    }
    if (leased.length > 0) await this.checkExpiry(leased);
    return pages;
  }

  /**
   * A request deletes only the overdue keys that it accesses, so the snapshot may contain others. A key
   * that still exists was not overdue then.
   */
  private async checkExpiry(items: readonly WireItem[]): Promise<void> {
    const gets = items.map((item) => ({ type: 'get', key: keyWithId(idOfItem(item)) }));
    const current = await this.readAll(gets, false);
    const gone = items.find(
      (item, at) => current[at]?.items[0]?.create_revision !== item.create_revision,
    );
    if (gone) throw this.restart(gone.key);
  }
}

export function pageOf(result: WireTxnResult['results'][number]): Page {
  return result.type === 'get' ? { items: result.item ? [result.item] : [] } : (result as Page);
}
