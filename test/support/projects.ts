/** The files of each Vitest project. test/methods/architecture/ci.test.ts checks that they leave none out. */
export const projectFiles = {
  bridge: ['test/etcd/bridge/**/*.test.ts'],
  workerd: ['test/{embed,node-do}/workerd/**/*.test.ts'],
  e2e: ['test/{e2e,etcd/e2e,methods/cloudflare,self-hosted/nodes,self-hosted/serve}/**/*.test.ts'],
  /** These need installed programs, so they have their own configuration. */
  programs: ['test/methods/{etcd,browser}/**/*.test.ts'],
};

/** The unit project has every file that no other project has. */
export const unitFiles = {
  include: ['test/**/*.test.ts'],
  exclude: ['**/node_modules/**', ...Object.values(projectFiles).flat()],
};
