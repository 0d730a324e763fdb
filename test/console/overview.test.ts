/**
 * The data behind the overview and the member diagram, from a member's counters to a chart's
 * series.
 */
import { describe, expect, test } from 'vitest';
import { ticksOf } from '../../console/pages/keys/timeline/ticks.ts';
import {
  changesBetween,
  healthLabels,
  type Member,
  withHistory,
  withReadiness,
} from '../../console/pages/members/group.ts';
import { gapsOf, hourPlots } from '../../console/pages/overview/series.ts';
import { snippetsFor } from '../../console/pages/overview/snippets.ts';
import { regionNames } from '../../console/shared/regions.ts';
import { locationHints } from '../../src/common/placement/location-hints.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { mergeMinutes, minuteMs } from '../../src/common/reports/activity.ts';
import { Activity } from '../../src/node-do/upkeep/activity.ts';
import type { Report } from '../../src/router/rest/cluster/report.ts';
import { diagnose } from '../../src/router/rest/overview/diagnose.ts';

describe('the activity report of the last hour', () => {
  let now = 0;

  /** A new instance of the tenant's member. */
  function start(tenant: string) {
    const counters = { served: 0, limited: 0, failed: 0 };
    const host = { tenant: tenant as TenantId, slot: 1, wallTime: () => now };
    const activity = new Activity(host, counters);
    const serve = (minute: number, requests: number, ms = 1, errors = 0) => {
      now = minute * minuteMs + 30_000;
      counters.served += requests;
      counters.failed += errors;
      activity.record(now - ms, requests);
    };
    const requests = () => activity.report().map(({ minute, requests }) => [minute, requests]);
    return { activity, serve, requests };
  }

  test('computes latency percentiles per request, not per batch', () => {
    const { activity, serve } = start('percentiles');
    serve(100, 98, 3);
    serve(100, 1, 1_000, 1);
    serve(100, 1, 5_000);
    serve(100, 0, 9_000);
    expect(activity.report()).toEqual([
      { minute: 100, requests: 100, errors: 1, p50Ms: 3, p99Ms: 992 },
    ]);
  });

  test('has zeros while the member ran, and a gap while it hibernated', () => {
    const first = start('gaps');
    first.serve(100, 5);
    first.serve(102, 7);
    const second = start('gaps');
    second.serve(105, 1);
    expect(second.requests().join(' ')).toBe('100,5 101,0 102,7 105,1');
    expect(start('another').requests()).toEqual([[105, 0]]);

    const minutes = second.activity.report().map(({ minute, p50Ms, p99Ms, ...counts }) => ({
      ...counts,
      p50_ms: p50Ms,
      p99_ms: p99Ms,
      time: new Date(minute * minuteMs).toISOString(),
    }));
    const [requests, , latency] = hourPlots(minutes, now);
    expect(requests?.lines[0]?.values.slice(-7)).toEqual([null, 5, 0, 7, null, null, 1]);
    expect(latency?.lines[0]?.values.slice(-7)).toEqual([null, 1, null, 1, null, null, 1]);
    expect(gapsOf(requests?.isKnown ?? []).join(' ')).toBe('0,53 57,58');
  });

  test('drops minutes older than an hour, and future minutes after the clock is set back', () => {
    const { serve, requests } = start('forgetting');
    serve(100, 5);
    serve(1_000_000, 1);
    expect([requests().length, requests()[0]]).toEqual([60, [999_941, 0]]);
    serve(999_942, 2);
    expect(requests().join(' ')).toBe('999941,0 999942,2');
  });

  test('sums all members, and uses the latency of the busiest', () => {
    const minute = (minute: number, requests: number, ms: number) => ({
      minute,
      requests,
      errors: 1,
      p50Ms: ms,
      p99Ms: ms,
    });
    expect(mergeMinutes([minute(2, 1, 50), minute(1, 3, 7), minute(2, 9, 4)])).toEqual([
      minute(1, 3, 7),
      { ...minute(2, 10, 4), errors: 2 },
    ]);
  });
});

test.each([
  [{}, {}, 'ok', []],
  [{ migration: { phase: 'following' } }, {}, 'ok', ['migrating']],
  [{}, { stateBytes: 95 }, 'ok', ['nearly-full']],
  [{ history: { neededBytes: 40 } }, { stateBytes: 100 }, 'ok', []],
  [{}, { stateBytes: 95, alarms: ['NOSPACE', 'CORRUPT'] }, 'ok', ['corrupt', 'full']],
  // Member 2 is joining, so it may still lack its data.
  [{ voters: [1] }, {}, 'unborn', []],
  [{}, {}, 'lagging', ['lagging']],
  [{ localReads: { cleared: [] } }, {}, 'ok', []],
  [{ localReads: { cleared: [2] } }, {}, 'ok', ['no-local-reads']],
  [{}, {}, 'unborn', ['no-quorum', 'silent-member']],
])(
  'a leader with %j and %j whose follower is %s reports the problems %j',
  (status, metrics, health, reasons) => {
    const leader = {
      place: 1,
      born: true,
      health: 'ok',
      voters: [1, 2],
      ...status,
      metrics: { stateBytes: 1, quotaBytes: 100, ...metrics },
    };
    const report = { leader: 1, members: [leader, { place: 2, health }] } as unknown as Report;
    expect(diagnose(report, false).map(({ reason }) => reason)).toEqual(reasons);
  },
);

test('a failover is described in order, and the lost member keeps its region', () => {
  const member = (place: number, region: string) => ({ place, region, health: 'ok' }) as const;
  const before = { leader: 1, members: [member(1, 'weur'), member(2, 'enam'), member(3, 'oc')] };
  const members = [
    { place: 1, health: 'unreachable' } as const,
    member(2, 'enam'),
    member(4, 'me'),
  ];
  expect(changesBetween(before, withHistory({ leader: 2, members }, before))).toEqual([
    'Member 1 (weur) became unreachable',
    'Member 4 (me) joined',
    'Member 2 (enam) became the leader',
    'Member 3 (oc) left',
  ]);
});

test('members without data are ready only if the whole tenant is new', () => {
  const labels = (...healths: Member['health'][]) =>
    withReadiness(healths.map((health) => ({ health }))).map(({ health }) => healthLabels[health]);
  expect(labels('unborn', 'unborn')).toEqual(['ready', 'ready']);
  expect(labels('ok', 'unborn')).toEqual(['healthy', 'no data yet']);
});

test('the console offers every region that the service accepts', () => {
  expect(Object.keys(regionNames)).toEqual(locationHints);
});

test('times on the timeline leave room for each other, and skip revisions without a time', () => {
  const entries = Array.from({ length: 60 }, (_, revision) => ({
    revision,
    timeMs: revision < 15 ? null : Date.UTC(2020, 5, 15, 12, revision),
    who: null,
    events: [],
  }));
  const ticks = ticksOf(entries, (revision) => 10 * revision, 600);
  expect(ticks.map(({ left }) => left)).toEqual([150, 330]);
});

test('the snippets for a read-only token do not write', () => {
  const target = {
    root: 'http://kv',
    base: 'http://kv/t/a',
    tenant: 'a',
    needsToken: true,
    key: 'k',
  };
  const writers = (isReadOnly: boolean) =>
    Object.values(snippetsFor({ ...target, isReadOnly })).filter((text) => /\bput\b/i.test(text));
  expect(writers(false)).toHaveLength(4);
  expect(writers(true)).toEqual([]);
});
