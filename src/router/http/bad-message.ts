import { etcdErrors } from '../../common/protocol/errors.ts';

/**
 * Thrown if a body, or a part of it, is not a valid message for its call. The error message is
 * etcd's.
 */
export class BadMessage extends Error {
  override readonly name = 'BadMessage';
}

/**
 * Returns the error for a message with more operations than any valid transaction. Such a message
 * is not parsed.
 */
export function tooManyOps(): BadMessage {
  return new BadMessage(etcdErrors.TooManyOps.message);
}
