/**
 * Applies changes to the service's state in the group, such as API tokens and settings
 * (tenant.proto).
 */
import { create } from '@bufbuild/protobuf';
import {
  TenantSettings_State as State,
  type TenantChange,
  type TenantChanged,
  TenantChangedSchema,
} from '../../common/gen/tenant_pb.js';
import { rootOnly } from '../access/needs.ts';
import {
  auditRulesVersion,
  deletionRulesVersion,
  migrationRulesVersion,
  replacementRulesVersion,
  settingsRulesVersion,
  tenantRulesVersion,
} from '../common/rules-versions.ts';
import { createToken, revokeToken } from '../state/api-tokens.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import { header } from '../state/reply.ts';
import { applySettings } from '../state/settings.ts';
import type { Store } from '../state/store.ts';
import { tenantEventOf } from './audit.ts';
import { applyMigrationStep } from './migration/steps.ts';
import { applyFence, raiseRevision } from './replacement.ts';
import { tagged } from './result.ts';
import type { CommandSpec } from './spec.ts';

export const tenantCommand: CommandSpec<'tenant'> = {
  rulesVersion: rulesOfChange,
  sender: (request) => (isSettingsChange(request) ? 'operator' : 'client'),
  needs: () => rootOnly,
  refusal: ({ closed }, request) => {
    if (request.change.case === 'migrate') return closed;
    return closed === 'TenantDeleted' && !isSettingsChange(request) ? closed : null;
  },
  isRefusedIfCorrupt: (request) => migratedBytes(request) > 0,
  bytesAdded: migratedBytes,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: tenantEventOf,
  *apply(store, request, { index }) {
    if (request.change.case === 'migrate')
      return tagged('tenant', yield* applyMigrationStep(store, request.change.value, index));
    return tagged('tenant', applyTenantChange(store, request, index));
  },
};

function rulesOfChange({ change }: TenantChange): number {
  switch (change.case) {
    case 'applySettings':
      return change.value.state === State.DELETED ? deletionRulesVersion : settingsRulesVersion;
    case 'fence':
    case 'raiseRevision':
      return replacementRulesVersion;
    case 'migrate':
      return migrationRulesVersion;
    case 'note':
      return auditRulesVersion;
    case 'createToken':
    case 'revokeToken':
    case undefined:
      return tenantRulesVersion;
  }
}

function isSettingsChange({ change }: TenantChange): boolean {
  return (
    change.case === 'applySettings' || change.case === 'fence' || change.case === 'raiseRevision'
  );
}

/** An abort sends only deletes, and must work in a tenant that is full. */
function migratedBytes({ change }: TenantChange): number {
  if (change.case !== 'migrate') return 0;
  const { step, isAbort } = change.value;
  if (isAbort) return 0;
  return step.case === 'events'
    ? step.value.length
    : step.case === 'part'
      ? step.value.data.length
      : 0;
}

/** `index` is the log index of the entry that is being applied. */
function applyTenantChange(
  store: Store,
  { change }: TenantChange,
  index: number,
): Outcome<TenantChanged> {
  const changed = resultOf(store, change, index);
  if (!changed.ok) return changed;
  const result = changed.response;
  const response = create(TenantChangedSchema, {
    header: header(store.progress.revision),
    result,
  });
  return { ok: true, response };
}

function resultOf(
  store: Store,
  change: TenantChange['change'],
  index: number,
): Outcome<TenantChanged['result']> {
  switch (change.case) {
    case 'createToken':
      return tokenResult(createToken(store, change.value, index));
    case 'revokeToken':
      return tokenResult(revokeToken(store, change.value.id, index));
    case 'applySettings': {
      const applied = applySettings(store, change.value, index);
      if (!applied.ok) return applied;
      return { ok: true, response: { case: 'settings', value: applied.response } };
    }
    case 'fence': {
      const fenced = applyFence(store, change.value, index);
      return fenced.ok
        ? { ok: true, response: { case: 'fenced', value: fenced.response } }
        : fenced;
    }
    case 'raiseRevision':
      return (
        raiseRevision(store, change.value, index) ?? { ok: true, response: { case: undefined } }
      );
    case 'note':
      return { ok: true, response: { case: undefined } };
    default:
      return failure('NotCapable');
  }
}

function tokenResult(outcome: ReturnType<typeof createToken>): Outcome<TenantChanged['result']> {
  return outcome.ok ? { ok: true, response: { case: 'token', value: outcome.response } } : outcome;
}
