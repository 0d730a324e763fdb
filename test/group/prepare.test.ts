import { create } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import {
  CreateTokenSchema,
  ListTokensSchema,
  ReadAuditSchema,
  RevokeTokenSchema,
  TenantSettingsSchema,
} from '../../src/common/gen/tenant_pb.js';
import {
  memberName,
  parseMemberName,
  systemTenant,
  tenantPattern,
} from '../../src/common/protocol/member.ts';
import { prepareTenantChange, prepareTenantQuery } from '../../src/group/prepare.ts';

test('tenant changes are prepared as writes, and tenant queries as reads', () => {
  const writes = [
    prepareTenantChange({ case: 'applySettings', value: create(TenantSettingsSchema) }),
    prepareTenantChange({ case: 'createToken', value: create(CreateTokenSchema) }),
    prepareTenantChange({ case: 'revokeToken', value: create(RevokeTokenSchema) }),
  ];
  const reads = [
    prepareTenantQuery({ case: 'listTokens', value: create(ListTokensSchema) }),
    prepareTenantQuery({ case: 'readAudit', value: create(ReadAuditSchema) }),
  ];
  expect(writes.map(({ kind }) => kind)).toEqual(['write', 'write', 'write']);
  expect(reads.map(({ kind }) => kind)).toEqual(['read', 'read']);
});

test('the system tenant has valid member names, but no client can name it', () => {
  expect(parseMemberName(memberName(systemTenant, 2))).toEqual({
    tenant: systemTenant,
    place: 2,
    suffix: '',
  });
  expect(tenantPattern.test(systemTenant)).toBe(false);
  expect(parseMemberName('_other/1')).toBeNull();
});
