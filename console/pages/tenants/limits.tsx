/** The form for a tenant's size, limits and labels. */

import type { JSX } from 'preact';
import type { Tenant } from '../../../src/common/responses/tenant.ts';
import { Field, Form } from '../../shared/form.tsx';
import { count, pluralize } from '../../shared/text.ts';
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

export function Limits({ tenant, isResizable, changed, confirm }: LimitsProps): JSX.Element {
  const { name, labels, quota_bytes: quota, requests_per_second: rate } = tenant;
  const shownQuota = quota === null ? '' : String(Number((quota / mebibyte).toFixed(1)));
  const save = async (fields: Readonly<Record<string, string>>) => {
    const wanted = {
      size: Number(fields.size ?? tenant.size),
      // The field shows a rounded number, which must not replace the exact quota.
      ...(fields.data !== shownQuota && {
        quota_bytes: fields.data ? Math.round(Number(fields.data) * mebibyte) : null,
      }),
      requests_per_second: fields.rate ? Number(fields.rate) : null,
      history: fields.history?.trim() || null,
    };
    const patch = Object.fromEntries([
      ...Object.entries(wanted).filter(
        ([field, value]) => value !== (tenant[field as keyof Tenant] ?? null),
      ),
      ['labels', labelsPatch(labels, fields.labels ?? '')],
    ]);
    const resize = `${name} will have ${pluralize(wanted.size, 'member')} instead of ${tenant.size}.`;
    if (patch.size && !(await confirm('Resize tenant', resize))) return;
    const loss = `Old revisions of ${name} may be deleted permanently.`;
    const mayCompact = 'history' in patch && patch.history !== 'all';
    if (mayCompact && !(await confirm('Limit history', loss))) return;
    const saved = await patchTenant(tenant, patch);
    const done = `Saved the settings of ${name}. ${saved?.data.warning ?? ''}`;
    if (saved) notify({ text: saved.isPending && !saved.data.move ? pendingText(name) : done });
    changed();
  };
  return (
    <Form submitLabel="Save" onSubmit={save}>
      {isResizable && <MembersField size={tenant.size} />}
      <Field name="Quota (MiB)" hint={quota === null ? '' : `Currently ${count(quota)} bytes`}>
        <input
          name="data"
          type="number"
          min="1"
          max={quotaMaxMiB}
          step="any"
          placeholder="Deployment default"
          defaultValue={shownQuota}
        />
      </Field>
      <Field name="Requests per second">
        <input
          name="rate"
          type="number"
          min="1"
          placeholder="No limit"
          defaultValue={String(rate ?? '')}
        />
      </Field>
      <Field name="History" hint="all, fit, or a duration such as 30d">
        <input
          name="history"
          spellcheck={false}
          placeholder={tenant.default_history ? 'Default (fit)' : 'Deployment default'}
          defaultValue={tenant.history ?? ''}
        />
      </Field>
      <Field name="Labels" hint="One per line, such as stage=production">
        <textarea
          name="labels"
          rows={Math.max(2, Object.keys(labels).length)}
          spellcheck={false}
          defaultValue={textOfLabels(labels)}
        />
      </Field>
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
  readonly onChange?: (size: number) => void;
}

export function MembersField({ size, onChange }: MembersFieldProps): JSX.Element {
  return (
    <Field name="Members">
      <select name="size" onChange={(event) => onChange?.(Number(event.currentTarget.value))}>
        {size === null && <option value="">Deployment default</option>}
        {size !== null && !sizes.some(([members]) => members === size) && <option>{size}</option>}
        {sizes.map(([members, description]) => (
          <option key={members} value={members} selected={members === size}>
            {members} ({description})
          </option>
        ))}
      </select>
    </Field>
  );
}
