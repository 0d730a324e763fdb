/** Lets `quorate snapshot` and `quorate restore` write and read etcd's snapshot files. */

import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { warn } from '../../cli/commands/flags.ts';
import { inOneLine, isDiskFault } from '../../cli/commands/output.ts';
import type { Chunks, EtcdFiles } from '../../cli/commands/snapshots/etcd-files.ts';
import { type ProgressLine, sizeOf } from '../../cli/commands/snapshots/progress.ts';
import { bcryptCostMax, isVerifiableBcrypt } from '../../src/common/auth/bcrypt.ts';
import { AlarmType } from '../../src/common/gen/maintenance_pb.js';
import { configOf } from '../../src/common/settings/config.ts';
import { isBoltFile } from './etcd-file/bolt-format.ts';
import { openScratchFile } from './etcd-file/files.ts';
import { warningsOf as conversionWarnings, etcdFileOf } from './etcd-file/from-quorate.ts';
import { EtcdSnapshot } from './etcd-file/read.ts';
import { quorateFileOf } from './etcd-file/to-quorate.ts';

export const etcdFiles: EtcdFiles = {
  recognizes: isBoltFile,
  async open(file, progress) {
    const seekable =
      typeof file === 'string'
        ? file
        : await spool(progress.counting('Reading the etcd snapshot', file));
    const snapshot = await EtcdSnapshot.open(seekable, ({ doneBytes, totalBytes }) =>
      progress.show('Checking the etcd snapshot', doneBytes, totalBytes),
    );
    return {
      losesData: losesData(snapshot),
      prepare: (at) => prepareUpload(snapshot, progress, at),
      close: () => snapshot.close(),
    };
  },
  async convert(snapshot, options) {
    const converted = await etcdFileOf(snapshot, options);
    return {
      content: () => converted.content(),
      warnings: () => conversionWarnings(converted),
      close: () => converted.close(),
    };
  },
};

/** Copies the stream to a temporary file, because reading an etcd snapshot requires seeking. */
async function spool(chunks: Chunks) {
  const copy = await openScratchFile();
  try {
    await writeFile(copy, chunks);
    return copy;
  } catch (error) {
    await copy.close();
    if (!isDiskFault(error)) throw error;
    throw new Error(
      `cannot copy the etcd snapshot to ${tmpdir()} (${(error as Error).message}); set TMPDIR to a directory with more space, or restore from an uncompressed local file`,
    );
  }
}

function prepareUpload(
  snapshot: EtcdSnapshot,
  progress: ProgressLine,
  at: string | undefined,
): Chunks {
  progress.clear();
  if (at !== undefined) checkRevision(at, snapshot);
  const { revision, historyBytes, leases, users, roles } = snapshot;
  console.error(
    `etcd snapshot at revision ${revision}: ${sizeOf(historyBytes)} of keys and history; leases: ${leases.length}, users: ${users.length}, roles: ${roles.length}`,
  );
  for (const warning of warningsOf(snapshot)) warn(warning);
  async function* content() {
    yield* quorateFileOf(snapshot, ({ doneBytes, totalBytes }) =>
      progress.show('Uploading', doneBytes, totalBytes),
    );
    progress.announce('Uploaded; waiting for the members to copy the data');
  }
  return content();
}

/** A revert that cannot succeed has to fail before the tenant is created. */
function checkRevision(at: string, { compactRevision, revision }: EtcdSnapshot): void {
  const oldest = Math.max(1, compactRevision);
  if (/^\s*\d+\s*$/.test(at) && Number(at) >= oldest && Number(at) <= revision) return;
  throw new Error(
    `--at must be a revision from ${oldest} to ${revision}, because that is the history in this etcd snapshot, and etcd records no timestamps`,
  );
}

const lockedOutUsers = ({ users }: EtcdSnapshot) =>
  users.filter(({ passwordHash }) => passwordHash !== '' && !isVerifiableBcrypt(passwordHash));

const losesData = (snapshot: EtcdSnapshot) =>
  snapshot.hasInvalidMeta || lockedOutUsers(snapshot).length > 0;

function* warningsOf(snapshot: EtcdSnapshot): Generator<string> {
  if (!snapshot.hasChecksum)
    yield "the file has no checksum, so damaged values cannot be detected. A db file from a data directory may also lack etcd's last writes; `etcdctl snapshot save` has them all";
  if (snapshot.hasInvalidMeta)
    yield "one of the file's two meta pages is damaged, so etcd's last writes may be missing";
  if (snapshot.alarms.includes(AlarmType.CORRUPT))
    yield "etcd had raised a CORRUPT alarm, so this member's data may differ from the others'. The alarm is not restored";
  if (snapshot.alarms.includes(AlarmType.NOSPACE))
    yield 'etcd had raised a NOSPACE alarm, which is not restored';
  const { quotaBytes } = configOf();
  if (snapshot.historyBytes > quotaBytes)
    yield `the data exceeds the default quota of ${sizeOf(quotaBytes)}, so the tenant may refuse writes until you raise QUORATE_QUOTA_BYTES or compact the history`;
  const names = lockedOutUsers(snapshot).map(({ name }) => inOneLine(name));
  if (names.length > 0)
    yield `these users need a new password, because their hash is missing or has a bcrypt cost above ${bcryptCostMax}: ${names.join(', ')}`;
}
