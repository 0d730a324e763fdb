/**
 * Chooses the destination of a tenant's backups. The service and `quorate tenants backup` share these
 * rules: a tenant with a jurisdiction is saved to that jurisdiction's destination, to the general one
 * only if the operator allows it, and otherwise not at all.
 */

import type { Jurisdiction } from '../common/placement/jurisdiction.ts';
import { spelled } from '../common/settings/variable-names.ts';
import { isS3, type S3Variables, s3Variables } from './s3.ts';

export type Suffix = `_${Uppercase<Jurisdiction>}`;

export type DestinationVariables = S3Variables & {
  /** A jurisdiction's own destination and S3 settings, such as BACKUP_TO_EU and AWS_REGION_EU. */
  readonly [Name in `${'BACKUP_TO' | keyof S3Variables}${Suffix}`]?: string;
} & {
  /** The jurisdictions whose tenants may be saved to the general destination: "eu,us". */
  readonly BACKUP_OUTSIDE_JURISDICTION?: string;
};

export const suffixOf = (jurisdiction: Jurisdiction) => `_${jurisdiction.toUpperCase()}` as Suffix;

/** Throws for anything else that looks like a storage address, so that it never becomes a directory. */
export function kindOf(address: string): 's3' | 'directory' {
  if (isS3(address)) return 's3';
  // One letter and a colon is a Windows drive.
  if (!/:\/\/|^\s*([a-z][a-z\d+.-]+:[/\\]|(s3|r2|gs|b2)(:|\/\/))/i.test(address))
    return 'directory';
  throw new Error(
    `${address} is not a supported backup destination; use a directory or s3://bucket/prefix ` +
      `(for R2 and other S3-compatible storage, also set ${spelled('AWS_ENDPOINT_URL')})`,
  );
}

export function mayLeave(jurisdiction: Jurisdiction, variables: DestinationVariables): boolean {
  const allowed = (variables.BACKUP_OUTSIDE_JURISDICTION ?? '').toLowerCase().split(/[\s,]+/);
  return allowed.includes(jurisdiction);
}

/** Why a tenant in this jurisdiction is not saved. */
export function missingDestination(jurisdiction: Jurisdiction): string {
  const suffix = suffixOf(jurisdiction);
  return (
    `jurisdiction ${jurisdiction} has no backup destination; set ${spelled(`BACKUP_TO${suffix}`)} (or bind ` +
    `${spelled(`BACKUPS${suffix}`)} to the Worker), or allow the general destination with ` +
    `${spelled('BACKUP_OUTSIDE_JURISDICTION')}=${jurisdiction}`
  );
}

/** Variables that only make sense together. A jurisdiction overrides a whole set or none of it. */
const variableSets = [/KEY|TOKEN/, /REGION/, /ENDPOINT/].map((pattern) =>
  s3Variables.filter((name) => pattern.test(name)),
);

/** AWS_REGION_EU overrides AWS_REGION for the jurisdiction `eu`, and so on. */
export function s3VariablesFor(
  jurisdiction: Jurisdiction | null,
  variables: DestinationVariables,
): S3Variables {
  if (jurisdiction === null) return variables;
  const suffix = suffixOf(jurisdiction);
  const entries = variableSets.flatMap((names) => {
    const own = names.some((name) => variables[`${name}${suffix}`]) ? suffix : '';
    return names.map((name) => [name, variables[`${name}${own}`] ?? '']);
  });
  return Object.fromEntries(entries);
}
