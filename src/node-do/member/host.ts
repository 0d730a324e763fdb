/** The interface between a member and the slot that hosts it. */
import type { Settings } from '../../raft/settings.ts';
import type { Counters } from '../counters.ts';
import type { LocalMember } from '../local-member.ts';
import type { CodeVersion, Platform } from '../platform.ts';
import type { StorageLimits } from '../storage/member-storage.ts';
import type { Predecessor } from './write-guard.ts';

/** Why a member has left its group. `deleted` means that the whole tenant is gone. */
export type RemovalReason = 'removed' | 'lost' | 'deleted';

/** Settings that simulations override, so that rare code paths become common. */
export interface Tuning {
  readonly core?: Partial<Settings>;
  readonly storage?: Partial<StorageLimits>;
  readonly revisionsPerHashCheck?: number;
  /**
   * Keep-alives write their rows ahead once an instance has written this many (leases/clock.ts).
   */
  readonly exactRowsMax?: number;
}

/** The services that a member needs from its slot. */
export interface MemberHost {
  readonly platform: Platform;
  readonly counters: Counters;
  readonly code: CodeVersion;
  readonly tuning: Tuning;
  /** Called within the member's last transaction. */
  writeTombstone(member: LocalMember, reason: RemovalReason): void;
  /** Called when the member has stopped, and its tombstone is written. */
  onRemoved(): void;
  /** Loads the member from disk again, because the storage has refused a write (write-guard.ts). */
  reload(previous: Predecessor): void;
  /** Stops the member permanently, because its data is wrong (damage/damaged-slot.ts). */
  stopAsDamaged(reason: string): void;
}
