/** Users and roles from the routes that etcd has for them. Keys are base64 there. */
import { bytesOf, nameOf, shownName } from '../../core/names.ts';
import { baseOf, call, Refusal } from '../../core/service.ts';
import { decode } from '../keys/wire.ts';

export interface Right {
  /** Missing: READ. */
  readonly permType?: 'READ' | 'WRITE' | 'READWRITE';
  readonly key: string;
  /** Missing: one key. */
  readonly range_end?: string;
}

export interface Role {
  readonly name: string;
  readonly rights: readonly Right[];
}

export interface User {
  readonly name: string;
  readonly roles: readonly string[];
}

interface Accounts {
  readonly isEnabled: boolean;
  readonly users: readonly User[];
  readonly roles: readonly Role[];
  /** How many users are not listed. */
  readonly others: number;
}

/** Each user and role is a question of its own. */
const shownMax = 100;

export async function askAccounts(tenant: string, signal: AbortSignal): Promise<Accounts> {
  const ask = <T>(path: string, body: object = {}) => changeAuth<T>(tenant, path, body, signal);
  const [{ enabled: isEnabled = false }, { users = [] }, { roles = [] }] = await Promise.all([
    ask<{ enabled?: boolean }>('status'),
    ask<{ users?: string[] }>('user/list'),
    ask<{ roles?: string[] }>('role/list'),
  ]);
  const [shownUsers, shownRoles] = await Promise.all([
    Promise.all(
      users.slice(0, shownMax).map(async (name) => {
        const { roles = [] } = await ask<{ roles?: string[] }>('user/get', { name });
        return { name, roles };
      }),
    ),
    Promise.all(
      roles.slice(0, shownMax).map(async (role) => {
        const { perm = [] } = await ask<{ perm?: Right[] }>('role/get', { role });
        return { name: role, rights: perm };
      }),
    ),
  ]);
  const others = users.length - shownUsers.length;
  return { isEnabled, users: shownUsers, roles: shownRoles, others };
}

/** `path`: "user/add". These routes have errors of their own form. */
export async function changeAuth<T>(
  tenant: string,
  path: string,
  body: object,
  signal?: AbortSignal,
): Promise<T> {
  try {
    const asked = { method: 'POST', body, ...(signal && { signal }) };
    return await call<T>(`${baseOf(tenant)}/v3/auth/${path}`, asked);
  } catch (error) {
    const { status, code, message, data } = error as Refusal;
    const said = (data as { message?: string } | null)?.message?.replace(/^etcdserver: /, '');
    throw new Refusal(status, String(code), said ?? message, data);
  }
}

const words = { READ: 'read', WRITE: 'write', READWRITE: 'read and write' } as const;

export const rightWord = ({ permType = 'READ' }: Right): string => words[permType];

/** "config/…", "all keys" */
export function shownRight({ key, range_end: end }: Right): string {
  const name = shownName(nameOf(decode(key)));
  if (!end) return name;
  if (end === everything) return key === everything ? 'all keys' : `keys from ${name}`;
  if (end === rangeEndOf(decode(key))) return `${name}…`;
  return `${name} to ${shownName(nameOf(decode(end)))}`;
}

/** One zero byte stands for the first key, and for the end of all. */
const everything = 'AA==';

/** The keys that begin with a text; all of them if it is empty. */
export function keysFrom(prefix: string): Pick<Right, 'key' | 'range_end'> {
  if (prefix === '') return { key: everything, range_end: everything };
  return { key: encode(bytesOf(prefix)), range_end: rangeEndOf(bytesOf(prefix)) };
}

function rangeEndOf(prefix: Uint8Array): string {
  const last = prefix.findLastIndex((byte) => byte < 0xff);
  if (last < 0) return everything;
  return encode(prefix.slice(0, last + 1).map((byte, at) => (at === last ? byte + 1 : byte)));
}

const encode = (bytes: Uint8Array): string => btoa(String.fromCharCode(...bytes));
