/** The watches of one client, as the Worker holds them: a session on sockets to members. */
import { fromBinary } from '@bufbuild/protobuf';
import { type WatchTell, WatchTellSchema } from '../../api/gen/watch_pb.js';
import { isSame } from '../../api/join-bytes.ts';
import { Session, type SessionOptions } from '../../watch/session.ts';
import { type ConnectionOptions, MemberConnection } from './connection.ts';

export class WatchSession extends Session {
  constructor(options: SessionOptions & ConnectionOptions) {
    super((user) => {
      const heard = (data: Uint8Array) => user.heard(decodeTell(data));
      return new MemberConnection(options, { ...user, heard });
    }, options);
  }
}

/** Comparing a larger message would not pay, and it would stay in memory. */
const keptBytesMax = 64 * 1024;
let last: { readonly data: Uint8Array; readonly tell: WatchTell } | null = null;

/** The sessions of an isolate are told the same, one after another, so it is decoded once. */
function decodeTell(data: Uint8Array): WatchTell {
  if (data.length > keptBytesMax) return fromBinary(WatchTellSchema, data);
  if (last && isSame(last.data, data)) return last.tell;
  const tell = fromBinary(WatchTellSchema, data);
  last = { data, tell };
  return tell;
}
