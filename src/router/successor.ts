/**
 * Handles an HTTP request that has reached a tenant which was deleted or replaced. If the resolver allows it, the
 * router repeats the request at the name's or token's current group, and otherwise returns 503.
 *
 * A new isolate learns of the change from a refusal. So it keeps a copy of each request until the group has
 * admitted one. Later requests are not copied, and cost nothing extra.
 */

import { isDefaultId, type TenantId } from '../common/protocol/member.ts';
import { dateMs } from '../common/runtime/clock.ts';
import { joinBytes } from '../common/util/bytes.ts';
import { RegistryError } from '../control/registry.ts';
import { checkForDeletion } from '../control/tenants/names.ts';
import { afterRefusal } from '../control/tenants/refusal.ts';
import { type Group, groupOf, isDeleted } from '../group/group.ts';
import { refused } from '../group/result.ts';
import type { RouterEnv } from './env.ts';
import { copiedBytesMax } from './http/body.ts';
import { framedOf } from './http/framed-request.ts';
import { type NamedSite, selectorOf } from './http/path.ts';
import type { Surface } from './surfaces.ts';

type Repeat = (request: Request) => Response | Promise<Response>;
type Site = Pick<NamedSite, 'name' | 'id' | 'namedBy' | 'path'>;

/** One attempt to serve a request. */
export class Attempt {
  private readonly request: Request;
  private readonly site: Site;
  private readonly isFirst: boolean;
  private tenant: TenantId | null = null;
  private group: Group | null = null;
  /** When the request was authorized. It is set only if the group had admitted no request by then. */
  private unconfirmedSinceMs: number | undefined;
  /** The body for repeating the request, or undefined if the request cannot be repeated. */
  private body: Uint8Array | null | undefined;
  private reader: ReadableStreamDefaultReader<Uint8Array> | undefined;

  constructor(request: Request, site: Site, isFirst: boolean) {
    this.request = request;
    this.site = site;
    this.isFirst = isFirst;
  }

  /** Whether a closed group's refusal would come too late: for a socket, a ticket, or a body that may not be copied. */
  needsRightId(): boolean {
    const { headers } = this.request;
    // Each call on a batch socket can be repeated.
    if (headers.has('upgrade')) return !this.site.path.endsWith('/batch');
    const isLarge = Number(headers.get('content-length')) > copiedBytesMax;
    return isLarge || headers.has('transfer-encoding') || this.site.path === '/v1/tickets';
  }

  /** Records the tenant that serves this attempt. Must be called before the body is read. */
  setTenant(tenant: TenantId): void {
    const { request } = this;
    this.tenant = tenant;
    this.group = groupOf(tenant);
    if (!this.isFirst) return;
    const isNew = !this.group.hasAdmitted;
    if (isNew) this.unconfirmedSinceMs = dateMs();
    if (isRead(request)) this.body = isNew || isDefaultId(tenant) ? null : undefined;
    else if (isNew && Number(request.headers.get('content-length')) <= copiedBytesMax)
      this.copyBody().catch(() => {});
  }

  /** Returns true for nearly all responses. If it returns false, call `retryAtSuccessor`. */
  isFinal(response: Response): boolean {
    const { tenant } = this;
    if (tenant !== null && (response.status >= 500 || this.wasRefused(tenant, response)))
      return false;
    this.stopCopying();
    return true;
  }

  async retryAtSuccessor(
    surface: Surface,
    env: RouterEnv,
    response: Response,
    repeat: Repeat,
    ctx?: ExecutionContext,
  ): Promise<Response> {
    const tenant = this.tenant as TenantId;
    const { status } = response;
    const [caller, selector] = [{ env, tenant }, selectorOf(this.site)];
    // A watch keeps trying a damaged group until it times out.
    const mayBeDamaged = status === 500 || (this.isWatch() && !this.mayBeAdmitted(tenant));
    const check = checkForDeletion(caller, selector, mayBeDamaged ? 500 : status);
    // Clients do not retry a 500. After other errors, their time may be up, so the check serves the retry.
    if (mayBeDamaged) await check;
    else ctx?.waitUntil(check);
    const { request, body } = this;
    this.stopCopying();
    if (!this.wasRefused(tenant, response)) return response;
    const wasAdmitted = this.mayBeAdmitted(tenant);
    // A write may have several steps, of which only the last was refused.
    const isRepeatable = body !== undefined && (!wasAdmitted || isRead(request) || this.isWatch());
    const unconfirmedSinceMs = wasAdmitted ? undefined : this.unconfirmedSinceMs;
    const { verdict } = await afterRefusal(caller, selector, { isRepeatable, unconfirmedSinceMs });
    if (verdict === 'repeat') {
      response.body?.cancel().catch(() => {});
      return repeat(body ? new Request(request, { body: body as BodyInit }) : request);
    }
    if (verdict === 'gone' || (status !== 404 && status !== 500)) return response;
    const detail =
      'the tenant is being replaced, or was deleted and created again; retry the request';
    return surface.registryUnavailable(new RegistryError(refused('NoLeader', false, detail)));
  }

  /**
   * A clone buffers whatever has not been read from it, and a body need not declare its size, so
   * the clone is read immediately.
   */
  private async copyBody(): Promise<void> {
    // A frame's body can be read again.
    if (framedOf(this.request) || this.request.body === null) {
      this.body = null;
      return;
    }
    const reader = (this.request.clone().body as ReadableStream<Uint8Array>).getReader();
    this.reader = reader;
    const chunks: Uint8Array[] = [];
    for (let size = 0; size <= copiedBytesMax;) {
      const { done, value } = await reader.read();
      if (done) {
        this.body = joinBytes(chunks);
        return;
      }
      chunks.push(value);
      size += value.length;
    }
    this.stopCopying();
  }

  private stopCopying(): void {
    this.reader?.cancel().catch(() => {});
  }

  /** Whether the response is the result of reaching a closed group. */
  private wasRefused(tenant: TenantId, { status }: Response): boolean {
    if (!isDeleted(tenant)) return false;
    if (status === 404 || (status === 500 && !this.mayBeAdmitted(tenant))) return true;
    // A deleted group still reports its status, and a watch that it does not serve times out.
    return isRead(this.request) ? status !== 101 : status >= 500 && this.isWatch();
  }

  /** If the group's entry was evicted during the request, nothing is known. */
  private mayBeAdmitted(tenant: TenantId): boolean {
    const group = groupOf(tenant);
    return group !== this.group || group.hasAdmitted;
  }

  private isWatch(): boolean {
    return /^\/v(1|3|3beta)\/watch$/.test(this.site.path);
  }
}

const isRead = ({ method }: Request) => method === 'GET' || method === 'HEAD';
