/**
 * Deletes the backups of one tenant that the retention rule does not keep.
 *
 * The rule applies to each lineage separately, so a tenant that starts empty after a data loss never
 * displaces the backups of the lost data. A backup that cannot be restored never displaces one that can,
 * and neither does a misdated or a final one. A backup that is held (holds.ts) stays whatever the rule says.
 */

import type { Rule } from '../common/settings/settings.ts';
import { dayMs } from '../common/util/parse-time.ts';
import { type File, type Files, reasonOf } from './files.ts';
import { isFromFuture, retained } from './rule.ts';
import { type Backup, chainOf, isFinished, parseListing } from './saved.ts';

const partsPerBatch = 100;
/** A bucket that refuses this many deletes probably refuses all newer ones too. */
const refusalsMax = 3;

/**
 * Returns the errors instead of throwing, because a bucket may forbid deletes on purpose. Without a rule,
 * only abandoned uploads are deleted. If `hasTime` ends the work early, a later call finishes it.
 */
export async function prune(
  files: Pick<Files, 'remove'>,
  listing: readonly File[],
  rule: Rule | null,
  nowMs: number,
  hasTime = () => true,
): Promise<string[]> {
  const errors: string[] = [];
  for (const chain of expiredChains(listing, rule, nowMs)) {
    try {
      for (const batch of chain.flatMap(batchesOf)) {
        if (!hasTime()) return errors;
        await files.remove(batch);
      }
    } catch (error) {
      if (errors.push(reasonOf(error)) === refusalsMax) break;
    }
  }
  return errors;
}

/** The last part goes first, so a half-deleted backup never looks finished. */
function batchesOf({ name, parts, marks = [] }: Backup): string[][] {
  const others = [...parts.filter((part) => part !== name), ...marks];
  const batches = parts.includes(name) ? [[name]] : [];
  for (let at = 0; at < others.length; at += partsPerBatch)
    batches.push(others.slice(at, at + partsPerBatch));
  return batches;
}

/**
 * The oldest chain comes first, because its retention lock expires first. Within a chain the newest backup
 * comes first, so a refused delete leaves no incremental backup without its base.
 */
export function expiredChains(
  listing: readonly File[],
  rule: Rule | null,
  nowMs: number,
): Backup[][] {
  const found = parseListing(listing);
  const finished = found.filter(isFinished);
  const kept = new Set(rule === null ? finished : keptOf(finished, rule, nowMs));
  const chains = new Map<Backup, Backup[]>();
  for (const backup of found) {
    // Another run may still be writing an unfinished backup that is less than a day old.
    if (isFinished(backup) ? kept.has(backup) : backup.atMs >= nowMs - dayMs) continue;
    const chain = isFinished(backup) ? chainOf(finished, backup) : 'broken';
    const base = chain === 'broken' ? backup : (chain[0] as Backup);
    chains.set(base, [...(chains.get(base) ?? []), backup]);
  }
  return [...chains.values()].reverse();
}

/**
 * A lineage is the backups of one Raft group, newest first, for as long as its revision does not fall. A
 * lower revision means that data was lost: the data directory was rolled back, or a new group has begun
 * among the backups whose names have no group.
 */
function lineagesOf(backups: readonly Backup[]): Backup[][] {
  const lineages: Backup[][] = [];
  const byGroup = new Map<string | undefined, Backup[]>();
  for (const backup of backups) {
    const lineage = byGroup.get(backup.group);
    if (lineage && backup.revision <= (lineage.at(-1) as Backup).revision) lineage.push(backup);
    else {
      lineages.push([backup]);
      byGroup.set(backup.group, lineages.at(-1) as Backup[]);
    }
  }
  return lineages;
}

/** Returns the backups that the rule keeps, that are held or dated in the future, and those that they build on. */
function keptOf(all: readonly Backup[], rule: Rule, nowMs: number): Backup[] {
  const isHeld = ({ keepUntilMs = 0 }: Backup) => keepUntilMs > nowMs;
  return lineagesOf(all.filter((backup) => !isFromFuture(backup, nowMs)))
    .flatMap((lineage) => {
      const restorable = lineage.filter((backup) => chainOf(all, backup) !== 'broken');
      const wellDated = restorable.filter(({ beforeMs }) => beforeMs === undefined);
      const ordinary = wellDated.filter(({ isFinal }) => !isFinal);
      return [lineage, restorable, wellDated, ordinary].flatMap((some) => retained(some, rule));
    })
    .concat(all.filter((backup) => isHeld(backup) || isFromFuture(backup, nowMs)))
    .flatMap((backup) => {
      const chain = chainOf(all, backup);
      return chain === 'broken' ? [backup] : chain;
    });
}
