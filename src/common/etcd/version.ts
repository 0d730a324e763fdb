/** The version of etcd that /v3 matches, as /version reports it. Clients use it to detect features. */
export const etcdVersions = {
  etcdserver: '3.7.1',
  etcdcluster: '3.7.0',
  storage: '3.7.0',
} as const;

/** The form of the cluster version in metrics and in responses to Downgrade. */
export const etcdSeries = etcdVersions.etcdcluster.replace(/\.0$/, '');
