/** Routes a router's request to a simulated member, as src/node-do/raft-node.ts does. */
import { lagHeader, memberPaths, withHistory, withMetrics } from '../../src/api/member.ts';
import { unknownPathResponse } from '../../src/api/wire/short-messages.ts';
import type { Instance } from './cluster.ts';

export async function respondTo(
  { member }: Instance,
  url: string,
  body: Uint8Array,
  headers = new Headers(),
): Promise<Response> {
  switch (url) {
    case memberPaths.client:
      return bytes(await member.onClient(body));
    case memberPaths.ifFounded:
      return bytes(member.isRunning ? await member.onClient(body) : null);
    case memberPaths.clients:
      return bytes(await member.onClients(body));
    case memberPaths.birth:
      return bytes(member.onBirth(body));
    case memberPaths.status:
      return Response.json({
        ...member.status(headers.has(withMetrics), headers.has(withHistory)),
        ...member.lags(headers.get(lagHeader)),
      });
    case memberPaths.recover:
    case memberPaths.yield: {
      const request = JSON.parse(Buffer.from(body).toString());
      const refused = member.refusesRecovery(request);
      if (refused) return new Response(refused, { status: 403 });
      const groupId = await (url === memberPaths.yield
        ? member.recovery.yieldTo(request.successor, request.group)
        : member.recovery.recover(request.group, request.isQuorumLost));
      return new Response(groupId, { status: groupId === null ? 412 : 200 });
    }
    case memberPaths.wipe:
      return Response.json(await member.wipe(new TextDecoder().decode(body)));
    case memberPaths.restore:
      return bytes(await member.onRestore(body));
    default:
      return bytes(null);
  }
}

function bytes(body: Uint8Array | null): Response {
  if (body === null) return unknownPathResponse();
  return new Response(body as Uint8Array<ArrayBuffer>);
}
