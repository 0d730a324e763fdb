/**
 * Handles a request that has reached a tenant which was deleted or replaced. The old group has refused it, so
 * the request can be repeated at the successor. The router does that itself if it still has the request, and
 * otherwise returns 503.
 *
 * A new isolate learns of a replacement from that refusal. So it keeps a copy of its first requests to
 * each tenant. Later requests are not copied, and cost nothing extra.
 */

import { isDefaultId, type TenantId } from '../api/member.ts';
import { joinBytes } from '../api/util/bytes.ts';
import { RegistryError } from '../control/registry.ts';
import {
  checkForDeletion,
  currentIdOf,
  idOf,
  isDeletionConfirmed,
} from '../control/tenants/names.ts';
import { groupOf, isDeleted } from '../group/group.ts';
import { refused } from '../group/result.ts';
import type { RouterEnv } from './env.ts';
import type { NamedSite } from './http/path.ts';
import type { Surface } from './surfaces.ts';

/** Copies are not counted in the memory budget, so a larger body is not copied. */
const copiedBytesMax = 64 * 1024;

type Repeat = (request: Request) => Response | Promise<Response>;
type Site = Pick<NamedSite, 'name' | 'namedBy' | 'path'>;

/** One attempt to serve a request. */
export class Attempt {
  private readonly request: Request;
  private readonly site: Site;
  private readonly isFirst: boolean;
  private tenant: TenantId | null = null;
  /** The body for repeating the request, or undefined if the request cannot be repeated. */
  private body: Uint8Array | null | undefined;
  private reader: ReadableStreamDefaultReader<Uint8Array> | undefined;

  constructor(request: Request, site: Site, isFirst: boolean) {
    this.request = request;
    this.site = site;
    this.isFirst = isFirst;
  }

  /** Records the tenant that serves this attempt. Must be called before the body is read. */
  setTenant(tenant: TenantId): void {
    const { request } = this;
    this.tenant = tenant;
    if (!this.isFirst) return;
    const isNew = groupOf(tenant).hint === null;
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
    const check = checkForDeletion(env, tenant, status);
    // Clients do not retry a 500. After other errors, their time may be up, so the check serves the retry.
    if (status === 500) await check;
    else ctx?.waitUntil(check);
    const reason = this.wasRefused(tenant, response)
      ? await removalReasonOf(env, this.site, tenant)
      : null;
    const { request, body } = this;
    this.stopCopying();
    if (reason === 'replaced' && body !== undefined) {
      response.body?.cancel().catch(() => {});
      return repeat(body === null ? request : new Request(request, { body: body as BodyInit }));
    }
    if (reason === null || reason === 'deleted' || (status !== 404 && status !== 500))
      return response;
    const detail =
      'the tenant is being replaced, or was deleted and created again; retry the request';
    return surface.registryUnavailable(new RegistryError(refused('NoLeader', false, detail)));
  }

  /**
   * A clone buffers whatever has not been read from it, and a body need not declare its size, so
   * the clone is read immediately.
   */
  private async copyBody(): Promise<void> {
    if (this.request.body === null) {
      this.body = null;
      return;
    }
    const reader = (this.request.clone().body as ReadableStream<Uint8Array>).getReader();
    this.reader = reader;
    const chunks: Uint8Array[] = [];
    for (let size = 0; size <= copiedBytesMax; ) {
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

  /** Whether the request has reached a deleted tenant, and had no effect. */
  private wasRefused(tenant: TenantId, { status }: Response): boolean {
    if (!isDeleted(tenant)) return false;
    if (status === 404) return true;
    // A deleted group still reports its status, and a watch that it does not serve times out.
    if (isRead(this.request)) return status !== 101;
    return status >= 500 && /^\/v3(beta)?\/watch$/.test(this.site.path);
  }
}

const isRead = ({ method }: Request) => method === 'GET' || method === 'HEAD';

/**
 * `unavailable` means that a replacement may be in progress, or that an unrelated tenant has the name now.
 * Only the client can decide to repeat the request then.
 */
async function removalReasonOf(
  env: RouterEnv,
  { name, namedBy }: Site,
  id: TenantId,
): Promise<'replaced' | 'unavailable' | 'deleted'> {
  if (isDefaultId(id)) return 'replaced';
  try {
    if (namedBy !== null && (await idOf(env, name)) === null) return 'deleted';
    if ((await currentIdOf(env, id)) !== id) return 'replaced';
    return namedBy === null && (await isDeletionConfirmed(env, id)) ? 'deleted' : 'unavailable';
  } catch (error) {
    if (error instanceof RegistryError) return 'unavailable';
    throw error;
  }
}
