/** Creates the parts of a member that need more than a constructor call. */
import type { BirthRecord } from '../../common/gen/peer_pb.js';
import { allMembers } from '../../raft/configuration.ts';
import { RaftCore } from '../../raft/core.ts';
import type { MemberId } from '../../raft/types.ts';
import { fromWireConfiguration } from '../codec.ts';
import { isReplica, slotOf } from '../ids.ts';
import type { Peers } from '../peers/peers.ts';
import type { Slowness } from '../peers/slowness.ts';
import { Versions } from '../peers/versions.ts';
import type { CodeVersion, Platform } from '../platform.ts';
import type { Identity } from '../storage/identity.ts';
import type { MemberStorage } from '../storage/member-storage.ts';
import { Backups } from '../upkeep/backups.ts';
import type { MemberHost } from './host.ts';
import type { Predecessor } from './write-guard.ts';

/** The member under construction. `peers` is read only after it is complete. */
interface CoreOwner {
  readonly self: MemberId;
  readonly boot: number;
  readonly peers: Peers;
  readonly slowness: Slowness;
}

interface CoreSetup {
  readonly platform: Platform;
  readonly storage: MemberStorage;
  readonly tuning: MemberHost['tuning'];
  readonly identity: Identity;
  readonly predecessor: Predecessor | null;
  readonly isAwaited: () => boolean;
}

export function newCore(
  member: CoreOwner,
  { platform, storage, tuning, identity, predecessor, isAwaited }: CoreSetup,
): RaftCore {
  const core = new RaftCore(
    {
      self: member.self,
      bootState: storage.bootState(identity.leaderInstance),
      log: storage.log.rows,
      continues: predecessor?.core ?? null,
      isAwaited,
      links: {
        windowBytes: (peer) => member.peers.windowBytes(peer),
        isSending: (peer) => member.peers.isSending(peer),
        busyUntil: (peer) => member.peers.busyUntil(peer),
        slackMs: () => member.slowness.slackMs,
        isSlower: (peer) => member.slowness.isSlower(peer),
      },
      settings: { ...tuning.core },
    },
    member.boot,
    () => platform.random(),
    platform.now(),
  );
  core.preferLeaders(preferredMembers(platform, core));
  // Otherwise each short-lived instance would stay awake for ten seconds while one member is down.
  if (identity.plan.repairMs > 0) core.expectSilence();
  if (identity.plan.repairAt === 0 && !predecessor) core.leaveAsleep(isReplica);
  return core;
}

/** Returns the voters in the preferred slots. */
export function preferredMembers(platform: Platform, { configuration }: RaftCore): MemberId[] {
  return platform.preferredSlots.flatMap((slot) =>
    configuration.voters.filter((id) => slotOf(id) === slot),
  );
}

export function newBackups(platform: Platform, storage: MemberStorage): Backups {
  const { machine } = storage;
  const { chunkBytesMax, logAfterSnapshotMax: logGrowthMax } = storage.limits;
  const limits = { chunkBytesMax, logGrowthMax };
  return new Backups(platform, machine.backups, limits, () => storage.log.rows.bytesEver);
}

export function newVersions(code: CodeVersion, { founding, rulesVersion }: BirthRecord): Versions {
  const members = founding ? allMembers(fromWireConfiguration(founding)) : [];
  return new Versions(code, { members, rules: rulesVersion });
}
