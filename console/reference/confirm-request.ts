/** Asks the reader to confirm a destructive request, and names the tenant that it would change. */
import { parse } from '../../client/transport/shape.ts';
import type { Caller } from '../core/caller.ts';
import { currentView } from '../core/route.ts';
import { call } from '../core/service.ts';
import { confirmAction } from '../shared/confirm.tsx';
import type { Call } from './document.ts';
import { type Request, serviceOf } from './request.ts';

const shownBodyMax = 500;

export async function confirmRequest(
  { summary, tags }: Call,
  request: Request,
  chosenTenant: string,
): Promise<boolean> {
  const origin = currentView();
  const isAdmin = tags.includes('admin');
  const { method, url, body } = request;
  const text = typeof body === 'string' ? body : '';
  const fields = (parse(text) ?? {}) as Record<string, unknown>;
  const tenant = isAdmin ? tenantNamedIn(url, fields) : await tenantAt(chosenTenant);
  const shownBody = text.length > shownBodyMax ? `${text.slice(0, shownBodyMax)}…` : text;
  return confirmAction(
    {
      action: 'Send request',
      detail: `${summary}. This sends a real request, which can delete or overwrite data: ${method} ${url} ${shownBody}`,
      tenant,
      requiresWord: tenant === null && fields.replace && !fields.dry_run ? 'replace' : undefined,
      requiresName: isAdmin ? 'always' : 'in-production',
    },
    origin,
  );
}

/** A request to `default` goes to the token's own tenant, if the token has one. */
const tenantAt = (name: string): Promise<string> =>
  call<Caller>(`${serviceOf(name)}/v1/me`).then(
    ({ tenant }) => tenant,
    () => name,
  );

/** The admin API names its tenant in the path or, for an erasure, in the body. */
function tenantNamedIn(url: string, { name, id }: Record<string, unknown>): string | null {
  const inPath = /\/admin\/tenants\/([^/?]+)/.exec(url)?.[1];
  return [inPath, name, id].find((text) => typeof text === 'string') ?? null;
}
