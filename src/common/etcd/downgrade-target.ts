/**
 * The target of etcd's downgrade job. Released members report etcd 3.5, so the only target that the
 * log accepts is 3.4, and every member must keep deciding that alike. A request for 3.6, the version
 * before the one reported today, therefore travels as a 3.4 whose build suffix names the real target.
 */

/** The third number, a pre-release and a build are accepted and ignored. */
const versionPattern = /^(\d{1,9})\.(\d{1,9})(?:\.\d{1,9}(?:[-+][0-9A-Za-z.+-]{1,64})?)?$/;

export const loggedSeries = '3.4';
const previousSeries = '3.6';
const loggedPrevious = `${loggedSeries}.0+${previousSeries}`;

/** Returns the major and minor version, or null if the format is invalid. */
export function seriesOf(version: string): string | null {
  const [, major, minor] = versionPattern.exec(version) ?? [];
  return major === undefined ? null : `${Number(major)}.${Number(minor)}`;
}

/** Converts the version in a client's request to the one that members log. */
export function loggedTarget(version: string): string {
  return seriesOf(version) === previousSeries ? loggedPrevious : version;
}

/** Converts a logged target to the version that Status reports. */
export function reportedTarget(logged: string): string {
  return `${logged === loggedPrevious ? previousSeries : loggedSeries}.0`;
}
