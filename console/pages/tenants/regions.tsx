/** Choosing the regions of a tenant's members, and following their move to other regions. */

import type { JSX } from 'preact';
import type { Move, Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { Ago } from '../../shared/ago.tsx';
import { Dialog } from '../../shared/dialog.tsx';
import { Field, Form, type Submit } from '../../shared/form.tsx';
import { regionNames } from '../../shared/regions.ts';
import { size } from '../../shared/text.ts';
import { notify } from '../../shared/toasts.tsx';
import { patchTenant } from './registry.ts';

/** The part of a tenant's record that describes where it runs. */
export type Placement = Pick<
  Tenant,
  'name' | 'id' | 'revision' | 'size' | 'regions' | 'replicas' | 'local_reads' | 'warning' | 'move'
>;

interface RegionFieldsProps {
  readonly members: number;
  readonly regions?: readonly string[];
}

export function RegionFields({ members, regions = [] }: RegionFieldsProps): JSX.Element {
  const hint =
    'The leader runs in the first region. If you choose fewer regions than there are members, the extra members reuse them in order. Regions apply only on Cloudflare.';
  return (
    <>
      {Array.from({ length: members }, (_, index) => (
        <Field key={index} name={`Region ${index + 1}`} hint={index === members - 1 ? hint : ''}>
          <select name={`region-${index}`}>
            <option value="">No preference</option>
            {Object.entries(regionNames).map(([region, name]) => (
              <option key={region} value={region} selected={region === regions[index]}>
                {name} ({region})
              </option>
            ))}
          </select>
        </Field>
      ))}
    </>
  );
}

/** The regions that were chosen in `RegionFields`. */
export const regionsIn = (fields: Readonly<Record<string, string>>): string[] =>
  Object.entries(fields).flatMap(([name, value]) => (/^region-/.test(name) && value) || []);

export interface TenantDialogProps {
  readonly tenant: Placement;
  /** Asks for confirmation. */
  readonly confirm: (action: string, detail: string) => Promise<boolean>;
  readonly onChanged: () => void;
  readonly onClose: () => void;
}

export function ChangeRegions(props: TenantDialogProps): JSX.Element {
  const { tenant, confirm, onChanged, onClose } = props;
  const { name } = tenant;
  const save: Submit = async (fields, closed) => {
    const regions = regionsIn(fields);
    if (regions.join() === tenant.regions.join()) return onClose();
    const detail = `${name} will move to ${regions.join(', ')}. It stays available during the move.`;
    if (regions.length > 0 && !(await confirm('Move tenant', detail))) return;
    const saved = await patchTenant(tenant, { regions: regions.length > 0 ? regions : null });
    if (!saved) return onChanged();
    const { move, warning = '' } = saved.data;
    notify({ text: `${move ? `Moving ${name}.` : `Saved the regions of ${name}.`} ${warning}` });
    if (!closed.aborted) onClose();
    onChanged();
  };
  return (
    <Dialog title={`Regions of ${name}`} onClose={onClose}>
      <p class="lead">The data is copied to new members before the old members are removed.</p>
      <Form submitLabel="Change regions" onSubmit={save} onCancel={onClose}>
        <RegionFields members={tenant.size} regions={tenant.regions} />
      </Form>
    </Dialog>
  );
}

const phases = {
  starting: 'Adding the new members',
  copying: 'Copying data to the new members',
  switching: 'Switching to the new members',
  cleaning: 'Removing the old members',
} as const;

export function MoveProgress({ move }: { readonly move: Move }): JSX.Element {
  const { reason, phase, to, copied_bytes: copied, total_bytes: total, started_at } = move;
  const titles = {
    regions: `Moving to ${to.join(', ')}`,
    size: 'Changing the number of members',
    replacement: 'Replacing a member',
    replicas: 'Changing the read replicas',
  };
  const share = phase === 'starting' ? 0 : phase === 'copying' ? copied / Math.max(1, total) : 1;
  return (
    <div class="card move">
      <b>{titles[reason]}</b>
      <div class="gauge">
        <i style={{ width: `${Math.min(100, 100 * share)}%` }} />
      </div>
      <p class="soft">
        {phases[phase]}
        {phase === 'copying' && total > 0 && `: ${size(copied)} of ${size(total)}`}. Started{' '}
        <Ago ms={Date.parse(started_at)} />.
      </p>
    </div>
  );
}
