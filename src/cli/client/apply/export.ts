/** `quorate tenants export`: prints the deployment's tenants as a file for `quorate apply`. */
import * as v from 'valibot';
import { Document, visit } from 'yaml';
import { size as validSize } from '../../../api/tenant-settings.ts';
import { ofOperator, tenantsOf } from '../ask.ts';
import type { Connection } from '../connection.ts';
import { warn } from '../flags.ts';
import { written } from '../output.ts';
import type { Current } from './plan.ts';

export async function exportTenants(connection: Connection): Promise<void> {
  const records = await tenantsOf<Current>(connection);
  if (records.length === 0) warn('the deployment has no tenants besides "default"');
  const tenants = Object.fromEntries(records.map((record) => [record.name, settingsOf(record)]));
  const $schema = `${ofOperator(connection).calls.settings.base}/tenants.schema.json`;
  if (connection.isJson) return written(`${JSON.stringify({ $schema, tenants })}\n`);
  // Quotes names such as `no`, which other programs read as booleans.
  const document = new Document({ tenants }, { compat: 'yaml-1.1', aliasDuplicateObjects: false });
  document.commentBefore = ` yaml-language-server: $schema=${$schema}`;
  visit(document, {
    Seq(_key, list) {
      list.flow = true;
    },
  });
  await written(document.toString({ flowCollectionPadding: false, lineWidth: 0 }));
}

function settingsOf({ size, regions, jurisdiction, labels, state, ...limits }: Current): object {
  return {
    // A tenant whose members were chosen by hand can have a size that a file cannot set.
    ...(v.is(validSize, size) && { size }),
    ...(regions.length > 0 && { regions }),
    ...(jurisdiction !== null && { jurisdiction }),
    ...(Object.keys(labels).length > 0 && { labels }),
    ...(limits.quota_bytes !== null && { quota_bytes: limits.quota_bytes }),
    ...(limits.requests_per_second !== null && { requests_per_second: limits.requests_per_second }),
    ...(state === 'suspended' && { state }),
  };
}
