/**
 * A password is stored as `pbkdf2-sha256${rounds}${salt}${key}`, with salt and key in base64url. The platform
 * has no native bcrypt and allows no more rounds. Users who were imported from etcd keep their bcrypt hash
 * until their password changes.
 *
 * Hashes are computed in the isolate that got the request, so that they delay no member.
 */
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { compare } from 'bcryptjs';
import { bcryptCostOf, isVerifiableBcrypt } from '../../common/auth/bcrypt.ts';
import { equalBytes } from '../../common/auth/constant-time.ts';
import { endTimeSliceAfter } from '../../common/runtime/clock.ts';

const rounds = 100_000;
const saltBytes = 16;
const keyBytes = 32;
const hashPattern = /^pbkdf2-sha256\$(\d{1,6})\$([\w-]+)\$([\w-]+)$/;
const encoder = new TextEncoder();

export async function hashPassword(password: string): Promise<string> {
  const salt = crypto.getRandomValues(new Uint8Array(saltBytes));
  const key = await derive(password, salt, rounds);
  return `pbkdf2-sha256$${rounds}$${base64Encode(salt, 'url')}$${base64Encode(key, 'url')}`;
}

/**
 * Computes a hash even if there is no such user, so that the response time does not reveal which users exist.
 * A bcrypt hash takes a different time, which does reveal an imported user.
 */
export async function verifyPassword(password: string, storedHash: string): Promise<boolean> {
  if (isVerifiableBcrypt(storedHash)) return matchesBcrypt(password, storedHash);
  const [, count, salt, key] = hashPattern.exec(storedHash) ?? [];
  if (count === undefined || salt === undefined || key === undefined) {
    await derive(password, new Uint8Array(saltBytes), rounds);
    return false;
  }
  const expected = base64Decode(key);
  const given = await derive(password, base64Decode(salt), Number(count));
  return equalBytes(given, expected);
}

/** About 25 ms of CPU time. */
const bcryptRoundsPerSlice = 256;
/** bcryptjs yields once more than 100 ms have passed. */
const bcryptSliceMs = 101;

/**
 * Lets other requests run between slices of the computation, which takes up to 1.6 s. bcryptjs reports its
 * progress before each slice, and then reads the clock at the start and after each round.
 */
function matchesBcrypt(password: string, hash: string): Promise<boolean> {
  // Both are powers of two, so the last slice is complete too.
  const perSlice = Math.min(bcryptRoundsPerSlice, 2 ** (bcryptCostOf(hash) ?? 0));
  return new Promise((resolve, reject) =>
    compare(
      password,
      hash,
      (error, matches) => (error ? reject(error) : resolve(matches === true)),
      (progress) => progress < 1 && endTimeSliceAfter(perSlice, bcryptSliceMs),
    ),
  );
}

async function derive(password: string, salt: Uint8Array, count: number): Promise<Uint8Array> {
  const secret = encoder.encode(password);
  const key = await crypto.subtle.importKey('raw', secret, 'PBKDF2', false, ['deriveBits']);
  const algorithm = {
    name: 'PBKDF2',
    hash: 'SHA-256',
    salt: salt as Uint8Array<ArrayBuffer>,
    iterations: count,
  };
  return new Uint8Array(await crypto.subtle.deriveBits(algorithm, key, 8 * keyBytes));
}
