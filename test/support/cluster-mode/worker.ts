/** Quorate and the benchmark's plain Durable Object in one Worker, with a route that places objects. */
import plain, { PlainStore as Plain } from '../../../bench/contenders/plain.worker.ts';
import quorate, { RaftNode as Member } from '../../../src/index.ts';

const whereUrl = 'http://object/where';
let processId: string | undefined;

/** A process runs the Worker and its objects in one isolate. */
function thisProcess(): string {
  processId ??= crypto.randomUUID();
  return processId;
}

export class RaftNode extends Member {
  override async fetch(request: Request) {
    return request.url === whereUrl ? new Response(thisProcess()) : super.fetch(request);
  }
}

export class PlainStore extends Plain {
  override async fetch(request: Request) {
    return request.url === whereUrl ? new Response(thisProcess()) : super.fetch(request);
  }
}

type Env = { RAFT_NODE: DurableObjectNamespace; PLAIN: DurableObjectNamespace<PlainStore> };

export default {
  async fetch(request: Request, env: Env, ctx: ExecutionContext) {
    const [, route, name] = new URL(request.url).pathname.split('/');
    if (route === 'plain')
      return plain.fetch(new Request(request.url.replace('/plain', ''), request), env);
    if (route !== 'claim') return quorate.fetch(request, env, ctx);
    // An object starts in the process that calls it first. The response is whether it runs in this one.
    const stub =
      name === 'plain'
        ? env.PLAIN.getByName('default')
        : env.RAFT_NODE.getByName(`default/${name}`);
    return Response.json((await (await stub.fetch(whereUrl)).text()) === thisProcess());
  },
};
