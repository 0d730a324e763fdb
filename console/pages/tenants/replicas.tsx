/** Showing and changing a tenant's read replicas and local reads. */
import type { JSX } from 'preact';
import { Dialog } from '../../shared/dialog.tsx';
import { Form, type Submit } from '../../shared/form.tsx';
import { regionNames } from '../../shared/regions.ts';
import { notify } from '../../shared/toasts.tsx';
import type { Placement, TenantDialogProps } from './regions.tsx';
import { patchTenant } from './registry.ts';
import './replicas.css';

export const localReadsText = ({ local_reads }: Placement): string =>
  local_reads ? 'on (experimental)' : 'off';

/** A deployment without regions has no replicas, so its dialog offers only local reads. */
export function ChangeReplicas(
  props: TenantDialogProps & { readonly hasRegions: boolean },
): JSX.Element {
  const { tenant, hasRegions, confirm, onChanged, onClose } = props;
  const { name, replicas: before = [], local_reads: hadLocalReads = false } = tenant;
  const save: Submit = async (fields, closed) => {
    const replicas = Object.keys(regionNames).filter((region) => `replica-${region}` in fields);
    const local_reads = 'local-reads' in fields;
    const isSame = !hasRegions || replicas.toSorted().join() === before.toSorted().join();
    if (isSame && local_reads === hadLocalReads) return onClose();
    const detail = `Every write to ${name} will wait for its farthest member, and a failover will take about 4 seconds.`;
    if (local_reads && !hadLocalReads && !(await confirm('Turn on local reads', detail))) return;
    const saved = await patchTenant(tenant, {
      ...(!isSame && { replicas }),
      ...(local_reads !== hadLocalReads && { local_reads }),
    });
    if (!saved) return onChanged();
    const { warning = '' } = saved.data;
    notify({ text: `Saved the read settings of ${name}. ${warning}` });
    if (!closed.aborted) onClose();
    onChanged();
  };
  return (
    <Dialog title={`${hasRegions ? 'Replicas' : 'Local reads'} of ${name}`} onClose={onClose}>
      {hasRegions && (
        <p class="lead">
          A replica is a full copy that serves nearby reads and watches, and does not vote.
        </p>
      )}
      <Form
        submitLabel={hasRegions ? 'Change replicas' : 'Save'}
        onSubmit={save}
        onCancel={onClose}
      >
        {hasRegions && (
          <fieldset class="replicas-regions">
            <legend>Regions with a replica (Cloudflare only)</legend>
            {Object.entries(regionNames).map(([region, title]) => (
              <label key={region} class="check">
                <input
                  type="checkbox"
                  name={`replica-${region}`}
                  defaultChecked={before.includes(region)}
                />
                {title} ({region})
              </label>
            ))}
          </fieldset>
        )}
        <label class="check">
          <input type="checkbox" name="local-reads" defaultChecked={hadLocalReads} />
          Local reads (experimental)
        </label>
        <p class="soft">
          The nearest member serves linearizable reads too. Writes and failovers get slower, and the
          tenant can have at most six members, including its replicas.
        </p>
      </Form>
    </Dialog>
  );
}
