// @module-tag posix
/**
 * Tests the checks and the defragmentation of database files before workerd starts, and when a disk
 * counts as full.
 */
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { checkDatabases } from '../../../self-hosted/node/serving/check-databases.ts';
import { readCluster } from '../../../self-hosted/node/serving/cluster-file.ts';
import {
  databaseOf,
  fileSize,
  objectIdOf,
  serveFileRequest,
} from '../../../self-hosted/node/serving/database-files.ts';
import { defragmentDatabases } from '../../../self-hosted/node/serving/defragment.ts';
import { spaceOf } from '../../../self-hosted/node/serving/disk-space.ts';

const id = objectIdOf('acme/1');
let data: string;
let file: string;

beforeEach(() => {
  data = mkdtempSync(join(tmpdir(), 'quorate-databases-'));
  file = databaseOf(data, id);
  write(join(data, 'notes', 'tenants', 'acme'), '');
  write(databaseOf(data, 'metadata'), '');
  const alarms = new DatabaseSync(databaseOf(data, 'metadata'));
  alarms.exec('CREATE TABLE alarms (at)');
  alarms.close();
});

afterEach(() => rmSync(data, { recursive: true, force: true }));

function write(path: string, content: string | Uint8Array): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, content);
}

/** Leaves the files as a crash would: the last row is only in the write-ahead log. Returns an earlier log. */
function crashedDatabase(): Buffer {
  const live = join(data, 'live.sqlite');
  const database = new DatabaseSync(live);
  database.exec(`
    PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF;
    CREATE TABLE t (v);
    INSERT INTO t VALUES ('secret' || hex(zeroblob(200000))), ('first');`);
  const earlierWal = readFileSync(`${live}-wal`);
  database.exec(`
    PRAGMA wal_checkpoint(TRUNCATE);
    DELETE FROM t WHERE v LIKE 'secret%'; INSERT INTO t VALUES ('last');`);
  for (const suffix of ['', '-wal', '-shm']) cpSync(live + suffix, file + suffix);
  database.close();
  return earlierWal;
}

function rows(): unknown[] {
  const database = new DatabaseSync(file);
  const found = database.prepare('SELECT rowid, v FROM t').all().map(Object.values);
  database.close();
  return found;
}

function check(): string[] {
  const lines: string[] = [];
  checkDatabases(data, true, (line) => lines.push(line));
  return lines;
}

const remove = (...suffixes: string[]) => {
  for (const suffix of suffixes) rmSync(file + suffix);
};

describe('the check at startup', () => {
  it('leaves the files alone after a crash, and after a clean stop', () => {
    crashedDatabase();
    expect(check()).toEqual([]);
    expect(rows()).toEqual([
      [2, 'first'],
      [3, 'last'],
    ]);
    expect(check()).toEqual([]);
  });

  it.each<[string, (earlierWal: Buffer) => void]>([
    ['is empty', () => truncateSync(file)],
    ['is missing', () => remove('')],
    ['is not a SQLite database', () => write(file, new Uint8Array(8_192))],
    ['is truncated', () => [remove('-wal', '-shm'), truncateSync(file, 8_192)]],
    ['has lost its write-ahead log', () => remove('-wal')],
    ['has an empty or overwritten write-ahead log', () => truncateSync(`${file}-wal`)],
    ['has a truncated write-ahead log', () => truncateSync(`${file}-wal`, 5_000)],
    [
      'has a damaged write-ahead log',
      () => write(`${file}-wal`, readFileSync(`${file}-wal`).fill(7, 5_000, 5_010)),
    ],
    ['has an outdated write-ahead log', (earlier) => write(`${file}-wal`, earlier)],
  ])(
    'reports and moves aside a file that %s, and keeps it until its tenant is purged',
    (problem, damage) => {
      damage(crashedDatabase());
      const expected = `Tenant acme, member 1: the database file ${file} ${problem}, and was moved`;
      expect(check()).toEqual([expect.stringContaining(expected)]);
      expect(readdirSync(dirname(file))).toEqual(['metadata.sqlite']);
      expect(readdirSync(join(data, 'damaged'))).not.toEqual([]);
      serveFileRequest(data, `/damaged/${id}`);
      expect(readdirSync(join(data, 'damaged'))).toEqual([]);
    },
  );

  it('finds a zeroed page in a schema of several pages', () => {
    const database = new DatabaseSync(file);
    const tables = Array.from(
      { length: 9 },
      (_, n) => `CREATE TABLE t${n} (${'c'.repeat(1_000)});`,
    );
    database.exec(`PRAGMA synchronous = OFF; ${tables.join('')}`);
    database.close();
    expect(check()).toEqual([]);
    const bytes = readFileSync(file);
    const page = Math.floor(bytes.lastIndexOf('CREATE TABLE t8') / 4_096) * 4_096;
    write(file, bytes.fill(0, page, page + 4_096));
    expect(check()).toEqual([expect.stringContaining('has an unreadable schema')]);
  });

  it('finds a lost schema page after a crash, unless the write-ahead log has it', () => {
    const live = join(data, 'live.sqlite');
    const database = new DatabaseSync(live);
    const tables = Array.from(
      { length: 9 },
      (_, n) => `CREATE TABLE t${n} (${'c'.repeat(1_000)});`,
    );
    database.exec(`PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; ${tables.join('')}`);
    const checkTruncated = () => {
      write(file, readFileSync(live).subarray(0, 8_192));
      cpSync(`${live}-wal`, `${file}-wal`);
      return check();
    };
    database.exec('PRAGMA wal_checkpoint');
    // As if the checkpoint had been interrupted.
    expect(checkTruncated()).toEqual([]);
    database.exec('INSERT INTO t0 VALUES (1)');
    expect(checkTruncated()).toEqual([expect.stringContaining('has an unreadable schema')]);
    database.close();
  });

  it('reports the missing file of a tenant that an older version created', () => {
    expect(check()).toEqual([expect.stringContaining(`${file} is missing`)]);
  });

  it('reports the missing file of a tenant that was created during a rollback, until its note is deleted', () => {
    crashedDatabase();
    expect(check()).toEqual([]);
    write(join(data, 'notes', 'tenants', 'late'), '');
    expect(check()).toEqual([expect.stringContaining('Tenant late, member 1')]);
    rmSync(join(data, 'notes', 'databases', 'late.1'));
    expect(check()).toEqual([]);
  });

  it('does not mistake a temporary or renamed file for a note', () => {
    crashedDatabase();
    for (const name of [
      'databases/.acme.1.20.7.tmp',
      'databases/old.1.bak',
      'tenants/.new.20.8.tmp',
    ])
      write(join(data, 'notes', name), '');
    expect(check()).toEqual([]);
  });

  it('requests that members be woken only after a loss, so that an idle tenant is rebuilt', () => {
    crashedDatabase();
    expect(checkDatabases(data, true, () => {})).toEqual({ hasLostFiles: false });
    remove('');
    expect(checkDatabases(data, true, () => {})).toEqual({ hasLostFiles: true });
  });

  it('moves a damaged alarm database aside, because workerd would not start with it', () => {
    crashedDatabase();
    write(databaseOf(data, 'metadata'), 'garbage');
    expect(checkDatabases(data, true, () => {})).toEqual({ hasLostFiles: true });
    expect(existsSync(databaseOf(data, 'metadata'))).toBe(false);
  });

  it("reports a node's damaged or missing cluster.json", () => {
    const path = join(data, 'cluster.json');
    write(join(data, 'run', 'workerd.capnp'), '(name = "CLUSTER_ID", text = "1"),');
    expect(() => readCluster(data)).toThrow(`${path} is missing`);
    write(path, '');
    expect(() => readCluster(data)).toThrow(`${path} is damaged`);
  });
});

describe('a defragmentation', () => {
  it('drops the free pages, and keeps the rows in the write-ahead log', () => {
    crashedDatabase();
    expect(fileSize(file)).toBeGreaterThan(400_000);
    serveFileRequest(data, `/defragment/${id}`);
    defragmentDatabases(data, () => {});
    expect(fileSize(file)).toBeLessThan(20_000);
    expect(readFileSync(file).includes('secret')).toBe(false);
    expect(readdirSync(dirname(file)).sort()).toEqual([`${id}.sqlite`, 'metadata.sqlite']);
    expect(readdirSync(join(data, 'notes', 'defragment'))).toEqual([]);
    expect(rows()).toEqual([
      [2, 'first'],
      [3, 'last'],
    ]);
  });

  it('replaces the partial copy that an interrupted run left behind', () => {
    crashedDatabase();
    write(`${file}.defragmented`, readFileSync(file).subarray(0, 8_192));
    write(`${file}.defragmented-journal`, new Uint8Array(512));
    mkdirSync(`${file}.lock`);
    serveFileRequest(data, `/defragment/${id}`);
    defragmentDatabases(data, () => {});
    expect(fileSize(file)).toBeLessThan(20_000);
    expect(readdirSync(dirname(file)).sort()).toEqual([`${id}.sqlite`, 'metadata.sqlite']);
    expect(rows()).toHaveLength(2);
  });

  it('keeps a file that it cannot copy, and logs the failure', () => {
    crashedDatabase();
    rows();
    const damaged = readFileSync(file).fill(0xff, 4_096, 8_192);
    write(file, damaged);
    serveFileRequest(data, `/defragment/${id}`);
    const lines: string[] = [];
    defragmentDatabases(data, (line) => lines.push(line));
    expect(lines.at(-1)).toContain('Tenant acme, member 1: cannot defragment');
    expect(readFileSync(file).equals(damaged)).toBe(true);
    expect(readdirSync(dirname(file)).sort()).toEqual([`${id}.sqlite`, 'metadata.sqlite']);
  });
});

it.each([
  [{ bavail: 65 }, 'enough', 'enough'],
  [{ bavail: 63 }, 'enough', 'low'],
  [{ bavail: 90 }, 'low', 'low'],
  [{ bavail: 97 }, 'low', 'enough'],
  [{ bavail: 0 }, 'enough', 'none'],
  [{ bavail: 2, blocks: 16 }, 'enough', 'enough'],
  [{ bavail: 900, ffree: 0 }, 'enough', 'none'],
  [{ bavail: 900, ffree: 0, files: 0 }, 'enough', 'enough'],
  [{ bavail: 0, blocks: 0 }, 'enough', 'enough'],
] as const)('a disk with %j MiB changes its state from %s to %s', (usage, before, room) => {
  const disk = { bsize: 2 ** 20, blocks: 10_000, files: 1_000, ffree: 500 };
  expect(spaceOf({ ...disk, ...usage }, before).room).toBe(room);
});
