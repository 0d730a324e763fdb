/**
 * Pages of docs/ that were renamed, merged or removed, so that old links to `/docs` still work.
 * Each entry maps an old name to a current one, both without `.md`: `running: 'quickstart'`. Either
 * side may name a section: `'self-hosting#backups'`.
 */
export const movedPages: Readonly<Record<string, string>> = {
  'architecture#a-turn': 'architecture#the-write-path',
  'architecture#background-jobs': 'architecture#the-control-plane',
  'architecture#member-placement': 'architecture#the-control-plane',
  'architecture#registry-rows': 'architecture#the-control-plane',
  'architecture#the-fast-path': 'architecture#the-write-path',
  'backups#restoring-an-etcd-snapshot': 'migrating-from-etcd#restoring-an-etcd-snapshot',
  'backups#writing-an-etcd-snapshot': 'migrating-from-etcd#writing-an-etcd-snapshot',
  'benchmarks#counters': 'measurements#counters',
  'benchmarks#import-and-export': 'measurements#import-and-export',
  'benchmarks#many-tenants': 'measurements#many-tenants',
  'benchmarks#migrating-from-etcd': 'measurements#migrating-from-etcd',
  'benchmarks#the-readmes-worker': 'benchmarks#the-session-worker',
  'benchmarks#what-an-operation-costs': 'costs#rows-per-put',
  clients: 'etcd-clients',
  'concepts#credentials': 'access#tokens-and-access',
  'from-etcd': 'migrating-from-etcd',
  'measurements#disaster-recovery': 'disaster-recovery#data-loss-and-recovery-time',
  'measurements#idle-control-planes': 'kubernetes#cost-of-an-idle-control-plane',
  'measurements#the-cost-of-reads': 'measurements#costs',
  'own-machines': 'self-hosting',
  'quickstart#choose-a-package': 'installation#choose-a-package',
  'quickstart#install-only-the-client': 'installation#install-only-the-client',
  'quickstart#install-the-package': 'installation#install-the-package',
  'quickstart#require-a-token': 'installation#require-a-token',
  'quickstart#start-the-server': 'installation#run-the-standalone-server',
  'quickstart#write-and-read-a-key': 'quickstart#write-conditionally',
  'rest#api-tokens': 'access#api-tokens',
  'rest#authentication': 'access#tokens-and-access',
  'rest#tenant-overview': 'operations#check-one-tenant',
  'rest#tickets': 'access#tickets',
  running: 'quickstart',
  'running#a-full-tenant': 'troubleshooting#a-tenant-is-full',
  'running#as-a-package': 'installation#install-the-package',
  'running#members': 'operations#manage-members',
  'running#on-cloudflare': 'deploy#deploy',
  'running#settings': 'configuration#configuration',
  'running#the-free-plan': 'deploy#free-plan',
  'running#where-members-are': 'deploy#member-locations',
  'self-hosting#a-certificate-for-each-tenant': 'certificates#a-certificate-for-each-tenant',
  'self-hosting#clocks': 'managing-nodes#clocks',
  'self-hosting#flags': 'etcd-flags#supported-flags',
  'self-hosting#renew-certificates': 'certificates#renew-certificates',
  'self-hosting#replace-or-add-a-node': 'managing-nodes#replace-or-add-a-node',
  'self-hosting#shrink-a-cluster': 'managing-nodes#shrink-a-cluster',
  'self-hosting#tls': 'certificates#tls-and-certificates',
  'self-hosting#turn-a-standalone-server-into-a-cluster':
    'managing-nodes#turn-a-standalone-server-into-a-cluster',
  'self-hosting#when-a-node-fails': 'managing-nodes#when-a-node-fails',
  'tenants#operator-tokens': 'access#operator-tokens',
  'troubleshooting#a-conversion-has-stalled': 'older-versions#packed-rows',
  'upgrades#changes-that-need-no-action': 'older-versions#upgrading-from-070',
  'upgrades#check-your-code': 'older-versions#upgrading-from-070',
  'upgrades#check-your-deployment': 'older-versions#upgrading-from-070',
  'upgrades#keep-a-rollback-possible': 'older-versions#keep-a-rollback-possible',
  'upgrades#packed-rows': 'older-versions#packed-rows',
  'upgrades#to-010': 'older-versions#to-010',
  'upgrades#to-020': 'older-versions#to-020',
  'upgrades#to-030': 'older-versions#to-030',
  'upgrades#to-040': 'older-versions#to-040',
  'upgrades#to-050': 'older-versions#to-050',
  'upgrades#to-060': 'older-versions#to-060',
  'upgrades#to-070': 'older-versions#to-070',
  'upgrades#upgrading-from-010': 'older-versions#upgrading-from-010',
  'upgrades#upgrading-from-020': 'older-versions#upgrading-from-020',
  'upgrades#upgrading-from-030': 'older-versions#upgrading-from-030',
  'upgrades#upgrading-from-040': 'older-versions#upgrading-from-040',
  'upgrades#upgrading-from-050': 'older-versions#upgrading-from-050',
  'upgrades#upgrading-from-060': 'older-versions#upgrading-from-060',
  'upgrades#upgrading-from-070': 'older-versions#upgrading-from-070',
  'upgrades#while-clients-or-nodes-still-run-070': 'older-versions#upgrading-from-070',
};

interface Location {
  readonly page: string;
  /** The ID of a section, or empty for the top of the page. */
  readonly path: string;
}

/** Where an old link leads now, or null if its page has not moved. */
export function redirectOf({ page, path }: Location, moved = movedPages): Location | null {
  const key = [`${page}#${path}`, page].find((name) => Object.hasOwn(moved, name));
  const target = key && moved[key];
  if (target === undefined) return null;
  const [name = '', section = path] = target.split('#');
  return { page: name, path: section };
}
