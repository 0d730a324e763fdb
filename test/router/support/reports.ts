/**
 * Adds replies to status and recovery requests, in which member 1 leads and members 2 and 3 follow.
 */
import { memberPaths } from '../../../src/common/protocol/member.ts';
import type { RouterEnv } from '../../../src/router/env.ts';

export function withReports(group: RouterEnv, { born = true } = {}): RouterEnv {
  const { RAFT_NODE } = group;
  const get = (id: never) => ({
    fetch: async (url: string, init: RequestInit) => {
      if (url === memberPaths.recover) return new Response('fedcba9876543210');
      if (url !== memberPaths.status)
        return (RAFT_NODE.get(id) as DurableObjectStub).fetch(url, init);
      const slot = Number(String(id).split('/')[1]);
      const role = slot === 1 ? 'leader' : 'follower';
      const counts = { firstIndex: 1, lastIndex: 5, commitIndex: 5, appliedIndex: 5, term: 1 };
      const state = { revision: 4, compactRevision: -1, databaseBytes: 4096 };
      const voters = [1, 2, 3];
      return Response.json({
        place: slot,
        born,
        role,
        voters,
        learners: [],
        ...counts,
        ...state,
      });
    },
  });
  return { ...group, RAFT_NODE: { ...RAFT_NODE, get } as unknown as DurableObjectNamespace };
}
