/**
 * `/health`, `/livez`, `/readyz` and `/version`, with the same responses as etcd.
 *
 * They need no authentication, so that a load balancer needs no secret. But an unauthenticated
 * caller must not be able to create a group or wake members, so it gets a report on this process
 * only. An authenticated caller gets etcd's checks.
 *
 * No check creates a group. A load balancer may probe before the operator restores a snapshot, and
 * only a tenant that never existed can be restored.
 */

import { create, fromBinary } from '@bufbuild/protobuf';
import { etcdVersions } from '../common/etcd/version.ts';
import { type AlarmMember, AlarmResponseSchema, AlarmType } from '../common/gen/maintenance_pb.js';
import { MaintenanceQuerySchema } from '../common/gen/member_pb.js';
import { etcdErrors } from '../common/protocol/errors.ts';
import type { TenantId } from '../common/protocol/member.ts';
import { cutOffReason, deploymentHeader } from '../common/protocol/serving-check.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { configOf } from '../common/settings/config.ts';
import { learnClosed } from '../control/tenants/names.ts';
import type { Credentials } from '../group/credentials.ts';
import { startDeadline } from '../group/deadline.ts';
import { groupOf } from '../group/group.ts';
import { sendToGroup } from '../group/send.ts';
import { groupStatus, isOpen } from '../group/status.ts';
import type { RouterEnv } from './env.ts';
import { etcdHeaders, getOnly, plainText } from './http/headers.ts';
import { rawQuery } from './http/path.ts';
import { countHealth } from './http/rpc-counts.ts';
import { isDiskFull, nodeReportsOf } from './node-reports.ts';

export interface Probe {
  readonly request: Request;
  readonly env: RouterEnv;
  /**
   * Null if the caller is unauthenticated and resolving the tenant would need a registry lookup.
   */
  readonly tenant: TenantId | null;
  /** Null if the caller is unauthenticated. It then sees only this process's own state. */
  readonly credentials: Credentials | null;
}

/** Each of the two reads is sent at most once, however many checks need it. */
interface CheckContext {
  readonly env: RouterEnv;
  readonly serializable: () => Promise<Health>;
  readonly linearizable: () => Promise<Health>;
}

interface Health {
  /** The reason why the read failed, or null if it succeeded. */
  readonly failure: string | null;
  readonly alarms: readonly AlarmMember[];
}

/** Returns the reason for the failure, or null if the check passes. */
type Check = (context: CheckContext) => Promise<string | null>;

/** The checks that unauthenticated callers get. All other checks call the group. */
const publicChecks: ReadonlySet<string> = new Set(['non_learner', 'disk_space', 'serving']);

/** etcd has no such check, so it is listed only while it fails. */
const diskCheck: Readonly<Record<string, Check>> = {
  disk_space: async ({ env }) => (isDiskFull(env) ? etcdErrors.DiskFull.message : null),
};

/**
 * Whether clients should use this node, whatever their tenant. A bridge with several targets polls
 * it. It runs only when it is requested by name, so `/readyz` stays as in etcd.
 */
const serving: Check = async ({ env }) => {
  if ((await nodeReportsOf(env)?.reachesMajority(env)) === false) return cutOffReason;
  return isDiskFull(env) ? 'the disk is full' : null;
};

/** It queries all tenants of this node, so it too runs only by name, or with `?include=caught_up`. */
const caughtUpCheck: Readonly<Record<string, Check>> = {
  caught_up: async ({ env }) =>
    (await nodeReportsOf(env)?.hasCaughtUp(env)) === false
      ? 'some members on this node are still catching up'
      : null,
};

const serializableRead: Check = async (context) => (await context.serializable()).failure;

const livezChecks: Readonly<Record<string, Check>> = {
  serializable_read: serializableRead,
};

const readyzChecks: Readonly<Record<string, Check>> = {
  data_corruption: async (context) => {
    const { alarms } = await context.serializable();
    const isRaised = alarms.some(({ alarm }) => alarm === AlarmType.CORRUPT);
    return isRaised ? 'alarm activated: CORRUPT' : null;
  },
  serializable_read: serializableRead,
  linearizable_read: async (context) => (await context.linearizable()).failure,
  // As in etcd, a node that was added is ready when it votes.
  non_learner: async ({ env }) => {
    const isLearner = await nodeReportsOf(env)?.isJoining(env);
    return isLearner ? 'some tenants do not have a voting member on this node yet' : null;
  },
};

/** Unlike etcd, these paths accept HEAD, which many uptime monitors send. */
const isRead = ({ method }: Request) => method === 'GET' || method === 'HEAD';

export function serveVersion(request: Request): Response {
  if (!isRead(request)) return getOnly();
  const headers = { ...etcdHeaders, 'content-type': 'application/json' };
  return new Response(JSON.stringify(etcdVersions), { headers });
}

export async function serveHealth(probe: Probe): Promise<Response> {
  if (!isRead(probe.request)) return getOnly();
  const query = new URLSearchParams(rawQuery(probe.request.url));
  const excluded = new Set(query.getAll('exclude'));
  const checkUninitialized = () => isUninitialized(probe);
  // Like etcd's alarm for a full database, it can be excluded from a liveness probe.
  const reason =
    isDiskFull(probe.env) && !excluded.has('NOSPACE')
      ? etcdErrors.DiskFull.message
      : reasonOf(
          await readHealth(probe, checkUninitialized, query.get('serializable') === 'true'),
          excluded,
        );
  if (probe.tenant !== null) countHealth(probe.tenant, reason === undefined);
  if (reason === undefined) {
    const headers = { ...etcdHeaders, 'content-type': 'text/plain; charset=utf-8' };
    return new Response(JSON.stringify({ health: 'true', reason: '' }), { headers });
  }
  return plainText(`${JSON.stringify({ health: 'false', reason })}\n`, 503);
}

function reasonOf({ failure, alarms }: Health, excluded: ReadonlySet<string>): string | undefined {
  if (failure !== null) return `RANGE ERROR:${failure}`;
  const alarm = alarms.find((raised) => !excluded.has(AlarmType[raised.alarm]));
  return alarm && `ALARM ${AlarmType[alarm.alarm]}`;
}

export function serveLivez(probe: Probe, check: string | null): Promise<Response> {
  return serveChecks(probe, livezChecks, check);
}

export async function serveReadyz(probe: Probe, check: string | null): Promise<Response> {
  if (check === 'serving') {
    const response = await serveChecks(probe, { serving }, check);
    response.headers.set(deploymentHeader, deploymentOf(probe.env));
    return response;
  }
  const isListed = isDiskFull(probe.env) || check === 'disk_space';
  const included = new URLSearchParams(rawQuery(probe.request.url)).getAll('include');
  const isIncluded = [check, ...included].includes('caught_up');
  const further = { ...(isListed && diskCheck), ...(isIncluded && caughtUpCheck) };
  return serveChecks(probe, { ...readyzChecks, ...further }, check);
}

/** Distinguishes deployments without calling a member. */
function deploymentOf(env: RouterEnv): string {
  const { clusterId, directoryId } = configOf(env);
  // The whole ID may be a hash of CLUSTER_SECRET, against which anyone could verify a guess.
  if (clusterId) return clusterId.slice(0, 4);
  // On Cloudflare, a name has a different ID in each namespace.
  return directoryId ?? String(env.RAFT_NODE.idFromName('deployment'));
}

async function serveChecks(
  probe: Probe,
  checks: Readonly<Record<string, Check>>,
  only: string | null,
): Promise<Response> {
  if (only !== null && !Object.hasOwn(checks, only)) return plainText('404 page not found\n', 404);
  if (!isRead(probe.request)) return getOnly();
  const query = new URLSearchParams(rawQuery(probe.request.url));
  const excluded = new Set(query.getAll('exclude'));
  const chosen = Object.entries(checks)
    .filter(([name]) => (only === null ? !excluded.has(name) : name === only))
    .filter(([name]) => probe.credentials !== null || publicChecks.has(name));
  const checkUninitialized = once(() => isUninitialized(probe));
  const context = {
    env: probe.env,
    serializable: once(() => readHealth(probe, checkUninitialized, true)),
    linearizable: once(() => readHealth(probe, checkUninitialized, false)),
  };
  const results = await Promise.all(
    chosen.map(async ([name, check]) => ({ name, reason: await check(context) })),
  );
  const lines = results
    .map(({ name, reason }) =>
      reason === null ? `[+]${name} ok\n` : `[-]${name} failed: ${reason}\n`,
    )
    .join('');
  if (results.some(({ reason }) => reason !== null)) return plainText(`${lines}\n`, 503);
  return plainText(`${query.has('verbose') ? lines : ''}ok\n`);
}

function once<T>(load: () => Promise<T>): () => Promise<T> {
  let pending: Promise<T> | null = null;
  return () => {
    pending ??= load();
    return pending;
  };
}

const assumedHealthy: Health = { failure: null, alarms: [] };

async function readHealth(
  probe: Probe,
  checkUninitialized: () => Promise<boolean>,
  serializable: boolean,
): Promise<Health> {
  const { credentials, tenant } = probe;
  if (credentials === null || tenant === null || (await checkUninitialized()))
    return assumedHealthy;
  const value = create(MaintenanceQuerySchema, { query: { case: 'health', value: {} } });
  const result = await sendToGroup({
    env: probe.env,
    tenant,
    kind: serializable ? 'serializable' : 'read',
    op: { case: 'maintenance', value },
    credentials,
    deadline: startDeadline(null, steadyMs()),
  });
  // The token was revoked, so the caller counts as unauthenticated.
  if (!result.ok && result.error === 'InvalidAuthToken') return assumedHealthy;
  // A restart frees no space, so a full disk must not fail a liveness probe.
  if (!result.ok && result.error === 'DiskFull' && serializable) return assumedHealthy;
  if (!result.ok) return { failure: etcdErrors[result.error].message, alarms: [] };
  const { alarms } = fromBinary(AlarmResponseSchema, result.response);
  return { failure: null, alarms };
}

/** Returns true if every founding slot reports that it belongs to no group. */
async function isUninitialized({ env, tenant }: Probe): Promise<boolean> {
  if (tenant === null || groupOf(tenant).hint !== null) return false;
  const status = await groupStatus(env, tenant);
  // A closed group passes the checks, but another tenant may have the name now.
  if (isOpen(status) === false) learnClosed(tenant);
  return status.members.every((member) => 'born' in member && !member.born);
}
