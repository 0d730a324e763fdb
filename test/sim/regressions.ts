/**
 * Seeds that once failed, with the bug that each found. .ci/nightly runs them because their plans are
 * demanding.
 *
 * The same plan runs differently on later source code, so a passing seed does not prove that its
 * bug is fixed. The bug's own test does.
 */
export const regressions: readonly {
  readonly seed: number;
  readonly found: string;
  /** Set this if the seed failed with read leases on. The other seeds here run without them. */
  readonly hasReadLeases?: true;
  /** The same for reads that ignore the revision. */
  readonly hasMarkedReads?: true;
  /** The same for keys with deadlines. */
  readonly hasDeadlines?: true;
  /** The same for slow commits, starts and round trips among the other faults. */
  readonly hasSlowdowns?: true;
  /** The same for limited bandwidth among the other faults. */
  readonly hasSlowLinks?: true;
  /** The same for counters in transactions. */
  readonly hasCountersInTransactions?: true;
}[] = [
  { seed: 2, found: 'a batch that the core had no room for was offered again without a pause' },
  { seed: 11, found: 'an answer in a protocol that this code does not know was listened to' },
  { seed: 219, found: 'a watchdog whose clock was set ahead while it asked rang for ever' },
  {
    seed: 974,
    found: 'a change without an answer came after the heal, and needed who stayed down (oracle)',
  },
  {
    seed: 4810,
    found: 'the founder stayed down, and had told nobody that the group was born (oracle)',
  },
  { seed: 5152, found: 'a withheld write got the answer of the entry that took its place' },
  {
    seed: 230044132,
    found: 'a chunk came with the first one of another snapshot, and its member ended its life',
  },
  {
    seed: 339456397,
    found: 'a leader rested while a follower that refused writes lacked an entry (oracle)',
  },
  {
    seed: 956243374,
    found: 'a quorum was taken for lost while a member that had been set back answered (oracle)',
  },
  {
    seed: 956243562,
    found: 'a member that had been set back led and removed itself, unnoticed by the oracle',
  },
  {
    seed: 320665501,
    found: 'a read of a superseded life was measured later than it came (oracle)',
  },
  {
    seed: 23175524,
    found:
      'what a superseded leader appended and lost was taken for the expiry of a lease (oracle)',
  },
  { seed: 23175977, found: 'the storage of a removed member was brought back (oracle)' },
  {
    seed: 79136677,
    found: 'what a superseded leader committed alone stood for the history of a lock (oracle)',
  },
  {
    seed: 79136777,
    found:
      'the one founding place that knew of a group that had moved was wiped, and founded another',
  },
  { seed: 5325, found: 'a place that was to vote never came, and kept its group awake' },
  {
    seed: 500000728,
    found:
      'a call about members that waited its turn at a leader that was removed was never answered',
  },
  {
    seed: 500001456,
    found: 'a storage that was set back knew no more of newer rules, and its member led (oracle)',
  },
  {
    seed: 500004319,
    found: 'an answer crossed the moment at which its member was set back, in its order (oracle)',
  },
  {
    seed: 600000268,
    found:
      'a change of members that came to a member which had ended threw instead of being sent on',
  },
  {
    seed: 599463383,
    found:
      'a revocation that was under way for long took a key with it that was put meanwhile (oracle)',
  },
  {
    seed: 1000001271,
    found:
      'a founder crashed in the turn that wrote the birth record, and came back with older code (oracle)',
  },
  {
    seed: 1000003898,
    found:
      'a leader was deposed by the answer of a member that lagged, and nobody let that one catch up',
  },
  {
    seed: 1000015694,
    found:
      'a quorum was taken for lost while a founding member answered that had not heard of its group (oracle)',
  },
  {
    seed: 1000065510,
    found:
      'the alarm of a life was dropped, and its clock set back: it took the alarm for set, and no lease ended',
  },
  {
    seed: 1000054000,
    found: 'the answer that a client holds the lock came when its lease was over (oracle)',
  },
  {
    seed: 1000069364,
    found: 'a member was removed in the turn in which it acknowledged that it was named again',
  },
  {
    seed: 1000042304,
    found:
      'the router went from a place that was left to one member again and again, and the one that could lead slept',
  },
  {
    seed: 1000043257,
    found:
      'a change made the group depend on a place that was wiped before it knew of its birth (simulator)',
  },
  {
    seed: 1000040774,
    found:
      'a recovered group was to take a place as a voter that is its learner already (simulator)',
  },
  {
    seed: 1000061859,
    found:
      'a restored storage led under a boot that one member knew to be used up, and which ignored it for ever',
  },
  {
    seed: 1500003453,
    found:
      'a change made the group depend on a place that had just been set back, and answered as before (simulator)',
  },
  {
    seed: 1900207923,
    found: 'an alarm was given up by the platform before its time had come (simulator)',
  },
  {
    seed: 2100000334,
    found: 'a watch whose group had moved knew nobody who was left (simulator)',
  },
  {
    seed: 2200000613,
    found: 'a quorum that needed a snapshot first had half a minute for all of it (simulator)',
  },
  {
    seed: 2400200633,
    found:
      'a search that began before the group moved forgot what others had heard of where it went, each time',
  },
  {
    seed: 2400200647,
    found: 'the same, for a watch that looked for another member',
  },
  {
    seed: 2500202540,
    found:
      'newer rules in a log that a slow disk had not saved yet did not count as written (simulator)',
  },
  {
    seed: 3000201277,
    found:
      'a snapshot counted as outgrown by the tail that waited for its receiver, so a quorum that needed it had no leader for long',
  },
  {
    seed: 3100200157,
    found:
      'a write without an answer compared a revision that a recovery had raised, and its judge knew the lower one (simulator)',
  },
  {
    seed: 21252,
    found: 'a revision that was lost with the old group was taken for one of the new (simulator)',
  },
  {
    seed: 1200219,
    found:
      'a recovered group was to take a place that its old group had named and then reached first (simulator)',
  },
  {
    seed: 4100200193,
    found:
      'writes with 2 s each looked anew for a leader that was far behind three dead members, and none had time left there',
  },
  {
    seed: 77027385,
    found:
      'the first write of a recovered group, in the turn of its jump, was taken for a part of that (simulator)',
  },
  {
    seed: 4500002355,
    found: 'members that doubted a leader took the room of the read for which they did',
  },
  {
    seed: 4600002631,
    found:
      'a watch went to a newcomer without a state, which relayed for a leader that had just not answered',
  },
  {
    seed: 4700001624,
    found: 'a follower that was needed got 160 entries one by one, from afar (simulator)',
  },
  {
    seed: 5000200905,
    found:
      'a repair was due while its leader worked, and a later life whose clock had been set back took the alarm for set',
  },
  {
    seed: 5100203690,
    found:
      'who had led for a moment, and offered its place then, was to offer it again in the same life (simulator)',
  },
  {
    seed: 5200017063,
    found:
      'a watch at a learner that lagged when writes ended was to be told before the repair alarm (simulator)',
  },
  {
    seed: 5400210581,
    found:
      'each new leader found out step by step how far its quorum was, and lost its place before a snapshot got there',
  },
  {
    seed: 5500010658,
    found:
      'a storage of the time when its member was the only voter came back beside the group that had grown since (simulator)',
  },
  {
    seed: 1000010001278,
    found:
      'a write that outgrew the snapshot of a newcomer counted as its repair, so the alarm rang and tried nothing',
  },
  {
    seed: 5700220886,
    found:
      'who was to go on without a lost quorum was removed by the last answer of that, and nobody asked another one (simulator)',
  },
  {
    seed: 5700360833,
    found:
      'requests came to the leader with hardly any time left, and the next ones began elsewhere, again and again',
  },
  {
    seed: 5820208126,
    found:
      'each chunk of a snapshot went twice, and alone, to a follower that is 400 ms away: the group took minutes to grow',
  },
  {
    seed: 5840209487,
    found:
      'the storage of the only member with the newest snapshot was set back, and no quorum was left after the heal (oracle)',
  },
  {
    seed: 5850205184,
    found:
      'a quorum was taken for lost, whose last answers committed a change after which it was none (simulator)',
  },
  {
    seed: 1000297502524,
    found: 'a recovery by hand failed with the error of a storage that refuses writes',
  },
  {
    seed: 1000841953142,
    found:
      'a leader whose storage refused writes rested, and the oracle looked at it just before its alarm rang (oracle)',
  },
  {
    seed: 1000765486930,
    found:
      'all followers refused writes and then went silent, and their leader rested with an uncommitted entry',
  },
  {
    seed: 1000813858003,
    found:
      'a leader rested while the follower that its last entry needed refused writes, and would ask for it by its own alarm (oracle)',
  },
  {
    seed: 1000849978559,
    found:
      'a repeated request made the same place lead twice in a life, which offers its lead once (simulator)',
  },
  {
    seed: 938410756,
    found:
      'a member was evicted before it had heard what a watch asked, which then waited for ever',
  },
  {
    seed: 1000515875709,
    found:
      'a leader rested in a joint configuration whose entry a follower refused to write, and would ask for by its own alarm (oracle)',
  },
  {
    seed: 1001039554577,
    found: 'the calls of members left behind by a recovery counted for the new group (oracle)',
  },
  {
    seed: 1000195609442,
    found: 'a request to recover ran at the depth of an earlier call between members (simulator)',
  },
  {
    seed: 1000000005237,
    found:
      'a restarted leader withheld a grant but kept its timestamp, from which the next instance counted the TTL',
  },
  {
    seed: 1000082358462,
    found: 'a router that knew of only one member kept calling it although its disk was full',
  },
  {
    seed: 1000063769517,
    found: 'an alarm that had just been set again was dropped without a retry (simulator)',
  },
  {
    seed: 1000150516329,
    found: "a retry's stored result from before a recovery counted as a new write (oracle)",
  },
  {
    seed: 1000193515783,
    found: 'time passed while a read was about to send its first call (simulator)',
    hasReadLeases: true,
    hasMarkedReads: true,
  },
  {
    seed: 1000041386509,
    found: "a marked read was placed before a lock holder's write to another key (oracle)",
    hasReadLeases: true,
    hasMarkedReads: true,
    hasDeadlines: true,
  },
  {
    seed: 1000255764840,
    found: 'a follower with a slow clock served a read during the search for the leader (oracle)',
    hasDeadlines: true,
  },
  {
    seed: 1000000000114,
    found: "a wiped member's prompt responses hid that the quorum needed a slow one",
    hasSlowdowns: true,
  },
  {
    seed: 1000000123111,
    found: 'an election that needed two terms counted as two changes of leader (oracle)',
    hasSlowdowns: true,
  },
  {
    seed: 1000000073395,
    found: 'leadership returned to a preferred leader between two bursts on its slow link',
    hasSlowdowns: true,
    hasCountersInTransactions: true,
  },
  {
    seed: 1000001301028,
    found: 'a leader ran out of calls while the platform was failing its alarm (oracle)',
    hasSlowLinks: true,
    hasReadLeases: true,
    hasMarkedReads: true,
    hasDeadlines: true,
  },
  {
    seed: 1000001304246,
    found: 'a slow leader handed over to the nearest voter, which handed over to a preferred one',
    hasReadLeases: true,
    hasMarkedReads: true,
  },
  {
    seed: 1303434,
    found: 'a marked read was placed before a serializable read of another key (oracle)',
    hasSlowLinks: true,
    hasReadLeases: true,
    hasMarkedReads: true,
    hasDeadlines: true,
    hasCountersInTransactions: true,
  },
  {
    seed: 1000000270534,
    found: 'the lag of a superseded instance did not count as a jump of the clock (oracle)',
    hasSlowdowns: true,
  },
  {
    seed: 1000000000446,
    found:
      'an elected leader handed over to a better-ranked one, which counted as unsteady (oracle)',
    hasSlowdowns: true,
    hasSlowLinks: true,
  },
  {
    seed: 1000070104405,
    found: "a distant member's last search for a leader came after the wait for idleness (oracle)",
    hasReadLeases: true,
    hasSlowdowns: true,
    hasSlowLinks: true,
    hasMarkedReads: true,
  },
  {
    seed: 1000070104679,
    found: 'the same handover as in 1000000000446 followed a burst of slow commits (oracle)',
    hasSlowdowns: true,
    hasSlowLinks: true,
  },
];
