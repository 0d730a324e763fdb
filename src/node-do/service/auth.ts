/**
 * Requests about users and roles that are not commands (member.proto): etcd's queries, and the two
 * steps of authentication. The leader serves them at a read point. A password never reaches the
 * member, because the router compares it.
 */
import { create, type DescMessage, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { LoginAttempts } from '../../common/auth/login-attempts.ts';
import { Permission_Type, PermissionSchema } from '../../common/gen/auth_pb.js';
import {
  type AuthBegin,
  AuthBegunSchema,
  AuthCallerSchema,
  type AuthIssue,
  type AuthQuery,
  CallerRightsSchema,
  type MemberReply,
} from '../../common/gen/member_pb.js';
import {
  AuthenticateResponseSchema,
  AuthRoleGetResponseSchema,
  AuthRoleListResponseSchema,
  AuthStatusResponseSchema,
  AuthUserGetResponseSchema,
  AuthUserListResponseSchema,
} from '../../common/gen/rpc_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { anyUser, type Needs, rootOnly } from '../../kv/access/needs.ts';
import { rootRole } from '../../kv/access/permit.ts';
import type { Auth } from '../../kv/state/auth/auth.ts';
import { signToken } from '../../kv/state/auth/tokens.ts';
import { kinds } from '../../kv/state/records.ts';
import { type Credentials, durableCaller } from '../callers.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';
import { failure, type Replies, reply } from './replies.ts';

/** The TTL counts from when the token is issued, whether or not it is used. */
const tokenTtlSeconds = 3_600;
/** The token of a longer name would be too long. */
const nameLengthMax = 1_024;

const noEnd = new Uint8Array();
const allKeys = create(PermissionSchema, {
  permType: Permission_Type.READWRITE,
  key: noEnd,
  rangeEnd: new Uint8Array([0]),
});

export class AuthService {
  private readonly platform: Clock;
  private readonly member: LocalMember;
  private readonly replies: Replies;
  private readonly attempts = new LoginAttempts();

  constructor(platform: Clock, member: LocalMember, replies: Replies) {
    this.platform = platform;
    this.member = member;
    this.replies = replies;
  }

  /** Any user may query itself and its own roles, and any caller may query the status. */
  query({ query }: AuthQuery, credentials: Credentials | null): MemberReply {
    const { auth } = this;
    const ownName = this.nameOf(credentials);
    const permitted = (needs: Needs): EtcdErrorName | null =>
      this.member.machine.permit(credentials, needs);
    switch (query.case) {
      case 'userGet': {
        const { name } = query.value;
        const refused = permitted(name === ownName ? anyUser : rootOnly);
        const user = auth.user(name);
        if (refused || !user) return failure(refused ?? 'UserNotFound');
        return this.respond(AuthUserGetResponseSchema, { roles: user.roles });
      }
      case 'roleGet':
        return this.roleGet(query.value.role, ownName, permitted);
      case 'rights': {
        const rights = this.member.machine.rightsOf(credentials);
        return typeof rights === 'string'
          ? failure(rights)
          : this.respond(CallerRightsSchema, rights);
      }
      case 'status': {
        // On a deployment that requires a token, an invalid one must not reveal anything.
        const refused = permitted(anyUser);
        if (refused === 'InvalidAuthToken' || refused === 'TenantDeleted') return failure(refused);
        const { enabled, revision } = auth;
        return this.respond(AuthStatusResponseSchema, { enabled, authRevision: BigInt(revision) });
      }
      default: {
        const refused = permitted(rootOnly);
        return refused ? failure(refused) : this.list(query.case);
      }
    }
  }

  private roleGet(
    name: string,
    ownName: string | null,
    permitted: (needs: Needs) => EtcdErrorName | null,
  ): MemberReply {
    const hasRole = ownName !== null && this.auth.user(ownName)?.roles.includes(name);
    const refused = permitted(hasRole ? anyUser : rootOnly);
    const role = this.auth.role(name);
    if (refused || !role) return failure(refused ?? 'RoleNotFound');
    const perm = name === rootRole ? [allKeys] : role.permissions;
    return this.respond(AuthRoleGetResponseSchema, { perm });
  }

  private list(kind: 'userList' | 'roleList' | undefined): MemberReply {
    switch (kind) {
      case 'userList':
        return this.respond(AuthUserListResponseSchema, { users: this.auth.names(kinds.user) });
      case 'roleList':
        return this.respond(AuthRoleListResponseSchema, { roles: this.auth.names(kinds.role) });
      case undefined:
        return failure('NotCapable');
    }
  }

  begin({ name, client }: AuthBegin): MemberReply {
    if (this.member.machine.settings.closed === 'TenantDeleted') return failure('TenantDeleted');
    if (!this.auth.enabled) return failure('AuthNotEnabled');
    if (!this.attempts.take(name.slice(0, nameLengthMax), client, this.platform.now()))
      return failure('TooManyRequests');
    const user = name.length > nameLengthMax ? null : this.auth.user(name);
    if (user?.password === '') return failure('NoPasswordUser');
    const { password, version } = user ?? { password: '', version: 0n };
    return reply(toBinary(AuthBegunSchema, create(AuthBegunSchema, { password, version })));
  }

  /** The user may have been deleted, or its password changed, between the two steps. */
  issue({ name, client, version: begun, password }: AuthIssue): MemberReply {
    if (this.member.machine.settings.closed === 'TenantDeleted') return failure('TenantDeleted');
    const { auth } = this;
    const { secret } = auth;
    if (!auth.enabled || !secret) return failure('AuthNotEnabled');
    const user = auth.user(name);
    const isSame = password === '' ? user?.version === begun : user?.password === password;
    if (!user || !isSame) return failure('AuthFailed');
    if (password === '') this.attempts.forget(name, client);
    const { version } = user;
    const expires = BigInt(Math.floor(this.platform.wallTime() / 1_000) + tokenTtlSeconds);
    const token = signToken(secret, { user: name, version, expires });
    return this.respond(AuthenticateResponseSchema, { token });
  }

  whoIs(credentials: Credentials | null): MemberReply {
    const refused = this.member.machine.permit(credentials, anyUser);
    if (refused) return failure(refused);
    const caller = this.auth.enabled ? durableCaller(credentials, this.auth) : null;
    return reply(toBinary(AuthCallerSchema, caller ?? create(AuthCallerSchema)));
  }

  private get auth(): Auth {
    return this.member.machine.auth;
  }

  private nameOf(credentials: Credentials | null): string | null {
    if (credentials?.kind === 'named') return credentials.name;
    return credentials?.kind === 'token'
      ? (this.auth.userOf(credentials.token)?.name ?? null)
      : null;
  }

  private respond<D extends DescMessage>(schema: D, init: MessageInitShape<D>): MemberReply {
    return this.replies.current(schema, create(schema, init) as never);
  }
}
