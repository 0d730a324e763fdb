/** The JSON Schema of the file that `quorate apply` reads, for editors. */
import { tenantPattern } from '../../common/protocol/member.ts';
import { declaredSettings } from '../../common/settings/tenant-settings.ts';
import { schemaOf } from './fields.ts';

export function tenantFileSchema(): object {
  const settings = schemaOf(declaredSettings, 'input', 'tenants');
  const labels = {
    description: 'Your own name-value pairs. `null` removes a label that `defaults` sets',
    type: ['object', 'null'],
    // The CLI reads `007` and `true` as text, but an editor does not.
    additionalProperties: { type: ['string', 'number', 'boolean', 'null'] },
  };
  const properties = { ...(settings.properties as object), labels };
  const reference = { $ref: '#/definitions/settings' };
  return {
    $schema: 'http://json-schema.org/draft-07/schema#',
    title: 'Quorate tenants',
    type: 'object',
    required: ['tenants'],
    properties: {
      $schema: { type: 'string' },
      defaults: { description: 'Settings for all tenants in this document', allOf: [reference] },
      tenants: {
        description: 'The settings of each tenant, by name',
        type: 'object',
        minProperties: 1,
        propertyNames: { pattern: tenantPattern.source },
        additionalProperties: reference,
      },
    },
    patternProperties: { '^x-': { description: 'Ignored. Use it to define YAML anchors' } },
    additionalProperties: false,
    definitions: { settings: { ...settings, type: ['object', 'null'], properties } },
  };
}
