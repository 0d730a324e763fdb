/**
 * Reads the content of a registry backup (registry-file.ts), and detects whether it has changed.
 * Jobs, alerts, the list of nodes and cached keys of the identity provider describe the running
 * deployment, and are left out.
 */

import { base64Encode } from '@bufbuild/protobuf/wire';
import { isScratchId, isScratchName } from '../../api/drill.ts';
import { type Jurisdiction, jurisdictionOf } from '../../api/jurisdiction.ts';
import { defaultTenant, systemTenant, type TenantId } from '../../api/member.ts';
import { groupStatus, isInitialized } from '../../group/status.ts';
import { parseEach } from '../parse-row.ts';
import {
  type ControlContext,
  implicitKey,
  keyAfter,
  prefixEnd,
  type Row,
  readPage,
  readRow,
  readRows,
  scanRows,
  signingKeyPrefix,
  tenantKey,
} from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { deletedKey, parseRecord, retiredKey, usageKey } from '../rows/record.ts';
import { reportsOf, usageOf } from '../rows/reports.ts';
import { allTenantRestores, type TenantRestore, tenantRestoreKey } from '../rows/tenant-restore.ts';
import { parseUsageHistory, usedKey } from '../rows/used.ts';
import { type Deployment, startOf } from './deployment.ts';
import type { RegistryBatch, Secrets } from './registry-file.ts';
import type { TenantRef } from './save.ts';
import {
  type BackupStatus,
  backupStatusesOf,
  backupStatusKey,
  finalBackupKey,
  nameOfLast,
  parseBackupStatuses,
  readBackupStatus,
} from './status.ts';
import { configuredDestination } from './storage.ts';
import { encodeTokens, readTokens, secretOf } from './tokens.ts';

/** A tenant's usage has about 20 kB. */
const pageSize = 100;
const encoder = new TextEncoder();

/** The key prefixes, in the order in which they appear in the file. */
const prefixes = [tenantKey, deletedKey, implicitKey, retiredKey, usedKey].map((keyOf) =>
  keyOf(''),
);

/** A summary of the registry at one point in time. */
export interface RegistrySummary {
  readonly tenants: number;
  readonly hasDefault: boolean;
  /** A digest of which tenants there are, of their settings, and of the secrets. */
  readonly records: string;
  /**
   * A digest that also covers usage and the tenants' newest backups. Empty if it was not requested.
   */
  readonly everything: string;
  /** The encrypted secrets for the file's header. */
  readonly secrets: string | undefined;
}

export async function summarizeRegistry(
  context: ControlContext,
  own: Deployment,
  digest: 'records' | 'everything',
): Promise<RegistrySummary> {
  const versions = (prefix: string) =>
    linesOf(context, prefix, true, ({ key, modRevision }) => `${key} ${modRevision}`);
  const tenants = [
    ...(await versions(tenantKey(''))),
    ...(await versions(deletedKey(''))),
    ...(await linesOf(context, implicitKey(''), true, ({ key }) => key)),
  ].filter((line) => !line.split(/[/ ]/).some((part) => isScratchName(part) || isScratchId(part)));
  const hasDefault = await isDefaultUsed(context);
  const secrets = await encryptedSecrets(context, own);
  const records = await digestOf([
    String(hasDefault),
    secrets ?? '',
    ...tenants,
    ...(await versions(retiredKey(''))),
    ...(await versions(tenantRestoreKey(''))),
  ]);
  const summary = { tenants: tenants.length + Number(hasDefault), hasDefault, records, secrets };
  if (digest === 'records') return { ...summary, everything: '' };
  // A failing tenant's backup status changes with each attempt, but its newest backup does not.
  const lastBackup = (row: Row) =>
    String(parseBackupStatuses([row], context.env)[0]?.last?.atMs ?? '');
  const everything = await digestOf([
    records,
    ...(await linesOf(context, backupStatusKey(''), false, lastBackup)).filter(Boolean),
    ...(await linesOf(context, finalBackupKey(''), false, lastBackup)).filter(Boolean),
    ...(await versions(usageKey(''))),
    ...(await versions(usedKey(''))),
  ]);
  return { ...summary, everything };
}

async function linesOf(
  context: ControlContext,
  prefix: string,
  keysOnly: boolean,
  lineOf: (row: Row) => string,
): Promise<string[]> {
  const lines: string[] = [];
  for await (const rows of scanRows(context, prefix, prefixEnd(prefix), 1_000, { keysOnly }))
    lines.push(...rows.map(lineOf));
  return lines;
}

async function digestOf(lines: readonly string[]): Promise<string> {
  const data = encoder.encode(lines.join('\n')) as Uint8Array<ArrayBuffer>;
  return base64Encode(new Uint8Array(await crypto.subtle.digest('SHA-256', data)));
}

const defaultRef = { name: defaultTenant, id: defaultTenant };

/** A `revision` of 0 reads the current state. */
async function hasDefaultRecord(context: ControlContext, revision = 0): Promise<boolean> {
  return (await readPage(context, tenantKey(defaultTenant), '', 1, { revision })).rows.length > 0;
}

/** Whether `default` needs an entry although it has no record. */
async function isDefaultUsed(context: ControlContext): Promise<boolean> {
  if (await hasDefaultRecord(context)) return false;
  if (((await readBackupStatus(context, defaultRef)).last?.revision ?? 0) > 1) return true;
  const { members } = await groupStatus(context.env, defaultTenant);
  return members
    .filter(isInitialized)
    .some(({ revision, authEnabled }) => revision > 1 || authEnabled);
}

async function encryptedSecrets(context: ControlContext, { id }: Deployment) {
  const secret = await secretOf(context.env);
  if (secret === null) return undefined;
  const keys = await readRows(context, signingKeyPrefix, prefixEnd(signingKeyPrefix), 1_000);
  const tokens = await readTokens(context, systemTenant);
  if (tokens === 'older-version') throw new Error("the registry's leader runs an older version");
  const secrets: Secrets = {
    signingKeys: keys.map(({ key, text }) => [key, text]),
    operatorTokens: base64Encode(encodeTokens(tokens)),
  };
  return base64Encode(await secret.encrypt(id, encoder.encode(JSON.stringify(secrets))));
}

const unreadableMax = 100;

/**
 * Returns the keys of invalid tenant rows. The header lists them, so that a restore does not omit
 * these tenants silently.
 */
export async function unreadableTenants(context: ControlContext): Promise<string[] | undefined> {
  const keys: string[] = [];
  for (const prefix of [tenantKey(''), deletedKey(''), implicitKey('')]) {
    const parse: (row: Row) => unknown = prefix === implicitKey('') ? usageOf : parseRecord;
    for await (const rows of scanRows(context, prefix, prefixEnd(prefix)))
      keys.push(...parseEach(rows, parse).invalid.map(({ key }) => key));
  }
  return keys.length > 0 ? keys.slice(0, unreadableMax) : undefined;
}

function parseValidRows<T>(rows: readonly Row[], parse: (row: Row) => T): T[] {
  const { valid, invalid } = parseEach(rows, parse);
  for (const { message } of invalid)
    console.error(`the registry's backup is incomplete: ${message}`);
  return valid;
}

/** Identifies the file that is being written, and the point in time that it captures. */
export interface ExportSpec {
  readonly deployment: string;
  readonly jurisdiction: Jurisdiction | null;
  readonly atMs: number;
  /** Records are read at this revision, so that a tenant that is deleted meanwhile appears exactly once. */
  readonly revision: number;
  readonly hasDefault: boolean;
}

/** Reads the content of one file, batch by batch. */
export class RegistryContent {
  private readonly context: ControlContext;
  private readonly spec: ExportSpec;
  private restores: ReadonlyMap<string, TenantRestore> | undefined;

  constructor(context: ControlContext, spec: ExportSpec) {
    this.context = context;
    this.spec = spec;
  }

  /** `cursor` is '' at the start, and then the first key to read. `next` is null at the end. */
  async read(
    cursor: string,
  ): Promise<{ readonly batch: RegistryBatch; readonly next: string | null }> {
    const { context, spec } = this;
    this.restores ??= new Map((await allTenantRestores(context)).map((item) => [item.id, item]));
    if (cursor === '')
      return { batch: { entries: await this.entriesWithoutRecord() }, next: prefixes[0] as string };
    const at = prefixes.findIndex((item) => cursor.startsWith(item));
    const prefix = prefixes[at] as string;
    // The registry may have compacted that revision by the time all usage has been read.
    const revision = prefix === usedKey('') ? 0 : spec.revision;
    const { rows } = await readPage(context, cursor, prefixEnd(prefix), pageSize, { revision });
    const last = rows[pageSize - 1];
    const next = last ? keyAfter(last.key) : (prefixes[at + 1] ?? null);
    return { batch: await this.batchOf(prefix, rows), next };
  }

  private async batchOf(prefix: string, rows: readonly Row[]): Promise<RegistryBatch> {
    const suffix = ({ key }: Row) => key.slice(prefix.length);
    const isGeneral = this.spec.jurisdiction === null;
    switch (prefix) {
      case usedKey(''): {
        const own = rows.filter((row) => this.isInFile(suffix(row) as TenantId));
        return {
          used: parseValidRows(own, (row) => [suffix(row), parseUsageHistory(row)] as const),
        };
      }
      case retiredKey(''):
        return { retired: isGeneral ? rows.map(suffix) : [] };
      case implicitKey(''):
        return { entries: isGeneral ? await this.implicitEntries(rows) : [] };
      default:
        return { entries: await this.registeredEntries(rows, prefix === tenantKey('')) };
    }
  }

  /** A jurisdiction without a destination of its own is in the general file. */
  private isInFile(id: TenantId): boolean {
    const jurisdiction = jurisdictionOf(id);
    const hasFile =
      jurisdiction !== null && configuredDestination(this.context.env, jurisdiction) !== 'none';
    return (hasFile ? jurisdiction : null) === this.spec.jurisdiction;
  }

  /**
   * Returns entries for `default` if it has no record, and for the tenants that a restore has
   * failed on, so that a later restore can try again.
   */
  private async entriesWithoutRecord(): Promise<BackupEntry[]> {
    const entries: BackupEntry[] = [];
    for (const { state } of this.restores?.values() ?? [])
      if (state.step === 'held' && !(await this.isEntryOutdated(state.entry)))
        entries.push(state.entry);
    const backupStatus = await readBackupStatus(this.context, defaultRef);
    const isListed =
      entries.some(({ id }) => id === defaultTenant) ||
      (await hasDefaultRecord(this.context, this.spec.revision));
    if (!isListed && (this.spec.hasDefault || backupStatus.last))
      entries.push({ ...defaultRef, ...this.backupsOf(defaultRef, backupStatus) });
    return entries.filter(({ id }) => this.isInFile(id));
  }

  /**
   * A tenant without a record can get data although a restore has failed on it, for example from a single
   * backup. Its old entry would then hide the newer backups.
   */
  private async isEntryOutdated(entry: BackupEntry): Promise<boolean> {
    if (entry.record) return false;
    const { context } = this;
    if (((await readBackupStatus(context, entry)).last?.revision ?? 0) > 1) return true;
    const row = await readRow(context, tenantKey(entry.name));
    return parseEach(row ? [row] : [], parseRecord).valid.some(
      ({ tenant }) => tenant.id !== entry.id,
    );
  }

  private async implicitEntries(rows: readonly Row[]): Promise<BackupEntry[]> {
    const reports = parseValidRows(rows, usageOf);
    const backupStatuses = await backupStatusesOf(
      this.context,
      reports.map((tenant) => ({ tenant })),
    );
    return reports.map((usage) => {
      const [name, id] = [usage.name, usage.id as TenantId];
      return { name, id, usage, ...this.backupsOf({ name, id }, backupStatuses.get(id)) };
    });
  }

  private async registeredEntries(rows: readonly Row[], hasNames: boolean): Promise<BackupEntry[]> {
    const records = parseValidRows(rows, parseRecord).filter(
      ({ tenant: { id, state } }) =>
        state !== 'creating' && state !== 'purging' && !isScratchId(id) && this.isInFile(id),
    );
    const named = hasNames ? records : [];
    const reports = await reportsOf(this.context, named);
    const backupStatuses = await backupStatusesOf(
      this.context,
      records.toSorted((a, b) => (a.tenant.name < b.tenant.name ? -1 : 1)),
    );
    const finalStatuses = await Promise.all(
      (hasNames ? [] : records).map(({ tenant }) =>
        readBackupStatus(this.context, { ...tenant, deletedAt: tenant.deleted_at }),
      ),
    );
    return records.map(({ tenant, growsWithNodes, stateBefore, usage }, at) => {
      const { name, id, created_at } = tenant;
      const status = finalStatuses[at]?.last ? finalStatuses[at] : backupStatuses.get(id);
      return {
        name,
        id,
        record: { tenant, growsWithNodes, stateBefore },
        usage: usage ?? reports.get(id),
        ...this.backupsOf(tenant, status, Date.parse(created_at) || undefined),
      };
    });
  }

  /**
   * The selectors match the group of the tenant's newest backup, whatever this deployment saves from now on, and the backup
   * that the tenant was restored from.
   */
  private backupsOf(
    tenant: TenantRef,
    backupStatus: BackupStatus | undefined,
    createdMs = startOf(this.spec.deployment),
  ): Pick<BackupEntry, 'selectors' | 'newest' | 'fits'> {
    const restored = this.restores?.get(tenant.id)?.origin;
    // A backup that was restored under a new ID is in another tenant's directory.
    const origin = restored?.id === undefined ? restored : undefined;
    const earlier = origin ? [origin.selector] : [];
    const sinceMs = Math.max(createdMs, origin?.restoredMs ?? 0);
    const { last } = backupStatus ?? {};
    if (last === undefined || last.atMs < (origin?.restoredMs ?? 0))
      return {
        selectors: [{ group: 'any', fromMs: sinceMs }, ...earlier],
        newest: origin?.backup ?? null,
      };
    const known =
      last.group === undefined
        ? { group: 'none', fromMs: Math.min(sinceMs, last.atMs), untilMs: last.atMs }
        : { group: last.group, fromMs: 0 };
    const selectors = [known, { group: 'any', fromMs: this.spec.atMs }, ...earlier];
    return { selectors, newest: nameOfLast(tenant, last), fits: last.fits };
  }
}
