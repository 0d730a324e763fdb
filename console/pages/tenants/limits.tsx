/** The form for a tenant's size, limits and labels. */

import type { JSX } from 'preact';
import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { draftMap } from '../../core/draft-map.ts';
import { adminBase, call } from '../../core/service.ts';
import { Field, Form } from '../../shared/form.tsx';
import { count, pluralize, size } from '../../shared/text.ts';
import { notify } from '../../shared/toasts.tsx';
import { labelsPatch, textOfLabels } from './labels.ts';
import { patchTenant, pendingText } from './registry.ts';

export const mebibyte = 1_048_576;
export const quotaMaxMiB = 4_096;

interface LimitsProps {
  readonly tenant: Tenant;
  /** In a cluster, `default` always has one member on each node. */
  readonly isResizable: boolean;
  readonly changed: () => void;
  readonly confirm: (action: string, detail: string) => Promise<boolean>;
}

type Fields = Readonly<Record<'size' | 'data' | 'rate' | 'history' | 'labels', string>>;

/** By tenant ID. A draft applies only to the settings that it started from, which `base` has as JSON. */
const drafts = draftMap<{ readonly base: string; readonly fields: Fields }>();

/** Returns the question to ask if the new quota, or the default for null, may stop the tenant's writes. */
async function quotaWarning({ name, usage }: Tenant, quota: number | null): Promise<string | null> {
  // The registry's figure can be a day old.
  const current = await call<Tenant>(`${adminBase}/tenants/${name}?fresh=1`).catch(() => null);
  const bytes = (current?.usage ?? usage)?.bytes ?? 0;
  if (bytes < (quota ?? mebibyte)) return null;
  const limit = quota === null ? "If that exceeds the deployment's default" : `With ${size(quota)}`;
  return `${name} uses ${size(bytes)}. ${limit}, it will reject writes that add data.`;
}

/** Returns the action and the consequence of each change in `patch` that needs a confirmation. */
async function questionsFor(tenant: Tenant, patch: Partial<Tenant>): Promise<[string, string][]> {
  const { name, size: members } = tenant;
  const { quota_bytes: quota, history } = patch;
  const questions = {
    'Resize tenant':
      patch.size && `${name} will have ${pluralize(patch.size, 'member')} instead of ${members}.`,
    'Limit history':
      history !== undefined &&
      history !== 'all' &&
      `Old revisions of ${name} may be deleted permanently.`,
    'Change quota': quota !== undefined && (await quotaWarning(tenant, quota)),
  };
  return Object.entries(questions).filter((pair): pair is [string, string] => Boolean(pair[1]));
}

export function Limits({ tenant, isResizable, changed, confirm }: LimitsProps): JSX.Element {
  const { name, id, labels, quota_bytes: quota, requests_per_second: rate } = tenant;
  const shownQuota = quota === null ? '' : String(Number((quota / mebibyte).toFixed(1)));
  const stored: Fields = {
    size: String(tenant.size),
    data: shownQuota,
    rate: String(rate ?? ''),
    history: tenant.history ?? '',
    labels: textOfLabels(labels),
  };
  const base = JSON.stringify(stored);
  const currentFields = () => {
    const draft = drafts.get(id);
    return draft?.base === base ? draft.fields : stored;
  };
  const fields = currentFields();
  const isEdited = JSON.stringify(fields) !== base;
  const change = (field: keyof Fields, value: string) =>
    drafts.set(id, { base, fields: { ...currentFields(), [field]: value } });
  const bind = (field: keyof Fields) => ({
    value: fields[field],
    onInput: (event: { currentTarget: { value: string } }) =>
      change(field, event.currentTarget.value),
  });
  const discard = () => drafts.set(id, null);
  const save = async () => {
    const wanted = {
      size: Number(fields.size),
      // The field shows a rounded number, which must not replace the exact quota.
      ...(fields.data !== shownQuota && {
        quota_bytes: fields.data ? Math.round(Number(fields.data) * mebibyte) : null,
      }),
      requests_per_second: fields.rate ? Number(fields.rate) : null,
      history: fields.history.trim() || null,
    };
    const patch = Object.fromEntries([
      ...Object.entries(wanted).filter(
        ([field, value]) => value !== (tenant[field as keyof Tenant] ?? null),
      ),
      ['labels', labelsPatch(labels, fields.labels)],
    ]);
    for (const [action, detail] of await questionsFor(tenant, patch))
      if (!(await confirm(action, detail))) return;
    const saved = await patchTenant(tenant, patch);
    if (saved) discard();
    const done = `Saved the settings of ${name}. ${saved?.data.warning ?? ''}`;
    if (saved) notify({ text: saved.isPending && !saved.data.move ? pendingText(name) : done });
    changed();
  };
  return (
    <Form
      submitLabel="Save"
      onSubmit={save}
      cancelLabel="Discard changes"
      {...(isEdited && { onCancel: discard })}
    >
      {isResizable && (
        <MembersField
          size={tenant.size}
          chosen={Number(fields.size)}
          onChange={(size) => change('size', String(size))}
        />
      )}
      <Field name="Quota (MiB)" hint={quota === null ? '' : `Currently ${count(quota)} bytes`}>
        <input
          type="number"
          min="1"
          max={quotaMaxMiB}
          step="any"
          placeholder="Deployment default"
          {...bind('data')}
        />
      </Field>
      <Field name="Requests per second">
        <input type="number" min="1" placeholder="No limit" {...bind('rate')} />
      </Field>
      <Field name="History" hint="all, fit, or a duration such as 30d">
        <input
          spellcheck={false}
          placeholder={tenant.default_history ? 'Default (fit)' : 'Deployment default'}
          {...bind('history')}
        />
      </Field>
      <Field name="Labels" hint="One per line, such as stage=production">
        <textarea
          rows={Math.max(2, Object.keys(labels).length)}
          spellcheck={false}
          {...bind('labels')}
        />
      </Field>
      {isEdited && <p class="hint">These changes have not been saved yet.</p>}
    </Form>
  );
}

const sizes = [
  [1, 'no redundancy'],
  [3, 'tolerates 1 failure'],
  [5, 'tolerates 2 failures'],
] as const;

interface MembersFieldProps {
  /** Null offers the deployment's default, which `onChange` reports as 0. */
  readonly size: number | null;
  /** The selected size, if it differs from the tenant's. */
  readonly chosen?: number | null;
  readonly onChange?: (size: number) => void;
}

export function MembersField({ size, chosen = size, onChange }: MembersFieldProps): JSX.Element {
  return (
    <Field name="Members">
      <select name="size" onChange={(event) => onChange?.(Number(event.currentTarget.value))}>
        {size === null && <option value="">Deployment default</option>}
        {size !== null && !sizes.some(([members]) => members === size) && (
          <option selected={size === chosen}>{size}</option>
        )}
        {sizes.map(([members, description]) => (
          <option key={members} value={members} selected={members === chosen}>
            {members} ({description})
          </option>
        ))}
      </select>
    </Field>
  );
}
