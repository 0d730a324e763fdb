/** Reads and changes users and roles through etcd's auth API, in which keys are base64. */

import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { prefixEnd } from '../../../src/common/util/bytes.ts';
import { displayName, nameOf, nameToBytes } from '../../core/names.ts';
import { baseOf, call, RequestError } from '../../core/service.ts';

export interface Permission {
  /** Defaults to READ. */
  readonly permType?: 'READ' | 'WRITE' | 'READWRITE';
  readonly key: string;
  /** Omitted for a single key. */
  readonly range_end?: string;
}

export interface Role {
  readonly name: string;
  readonly permissions: readonly Permission[];
}

export interface User {
  readonly name: string;
  readonly roles: readonly string[];
}

interface Accounts {
  readonly isEnabled: boolean;
  readonly users: readonly User[];
  readonly roles: readonly Role[];
  /** The numbers of users and of roles that are not listed. */
  readonly otherUsers: number;
  readonly otherRoles: number;
}

/** Each user and each role needs a separate request. */
const shownMax = 100;

export async function fetchAccounts(tenant: string, signal: AbortSignal): Promise<Accounts> {
  const request = <T>(path: string, body: object = {}) => callAuth<T>(tenant, path, body, signal);
  const [{ enabled: isEnabled = false }, { users = [] }, { roles = [] }] = await Promise.all([
    request<{ enabled?: boolean }>('status'),
    request<{ users?: string[] }>('user/list'),
    request<{ roles?: string[] }>('role/list'),
  ]);
  const [shownUsers, shownRoles] = await Promise.all([
    fetchEach(users, async (name) => {
      const { roles = [] } = await request<{ roles?: string[] }>('user/get', { name });
      return { name, roles };
    }),
    fetchEach(roles, async (role) => {
      // etcd reports a permission without a key for `root`, which cannot be revoked.
      if (role === 'root') return { name: role, permissions: [] };
      const { perm = [] } = await request<{ perm?: Permission[] }>('role/get', { role });
      return { name: role, permissions: perm };
    }),
  ]);
  return {
    isEnabled,
    users: shownUsers,
    roles: shownRoles,
    otherUsers: users.slice(shownMax).length,
    otherRoles: roles.slice(shownMax).length,
  };
}

/** Leaves out a user or a role that has been deleted since it was listed. */
async function fetchEach<T>(names: string[], fetchOne: (name: string) => Promise<T>): Promise<T[]> {
  const found = names.slice(0, shownMax).map((name) =>
    fetchOne(name).catch((error: RequestError) => {
      if (/^(user|role) name not found$/.test(error.message)) return null;
      throw error;
    }),
  );
  return (await Promise.all(found)).filter((item) => item !== null);
}

/** Calls an auth route such as "user/add", and converts its etcd-style error. */
export async function callAuth<T>(
  tenant: string,
  path: string,
  body: object,
  signal?: AbortSignal,
): Promise<T> {
  try {
    const options = { method: 'POST', body, ...(signal && { signal }) };
    return await call<T>(`${baseOf(tenant)}/v3/auth/${path}`, options);
  } catch (error) {
    const { status, code, message, data } = error as RequestError;
    const etcdMessage = (data as { message?: string } | null)?.message?.replace(
      /^etcdserver: /,
      '',
    );
    throw new RequestError(status, String(code), etcdMessage ?? message, data);
  }
}

const permissionLabels = { READ: 'read', WRITE: 'write', READWRITE: 'read and write' } as const;

export const permissionLabel = ({ permType = 'READ' }: Permission): string =>
  permissionLabels[permType];

/** Returns a label such as "config/…" or "all keys". */
export function displayPermissionRange({ key, range_end: end }: Permission): string {
  const name = displayName(nameOf(base64Decode(key)));
  if (!end) return name;
  if (end === everything) return key === everything ? 'all keys' : `keys from ${name}`;
  if (end === rangeEndOf(base64Decode(key))) return `${name}…`;
  return `${name} to ${displayName(nameOf(base64Decode(end)))}`;
}

/** A single zero byte means both the start and the end of the key space. */
const everything = 'AA==';

/** Returns the range of keys with a prefix, or all keys if the prefix is empty. */
export function prefixRange(prefix: string): Pick<Permission, 'key' | 'range_end'> {
  if (prefix === '') return { key: everything, range_end: everything };
  return { key: base64Encode(nameToBytes(prefix)), range_end: rangeEndOf(nameToBytes(prefix)) };
}

const rangeEndOf = (prefix: Uint8Array): string => base64Encode(prefixEnd(prefix));
