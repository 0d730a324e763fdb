/** The unit project of `npm test`, limited to the tests that judge a sample. */
import { relative } from 'node:path';
import { defineConfig, type ViteUserConfig } from 'vitest/config';
import { BaseSequencer, type TestSpecification } from 'vitest/node';
import base from '../../../../vitest.config.ts';
import { shared } from './plugins.ts';
import { judges } from './scope.ts';

class LikeliestFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const { activeMutant } = this.ctx.getProvidedContext() as { activeMutant?: string };
    if (activeMutant === undefined) return files;
    // Without a mutant, the tests keep their usual limits. With one, many would hang for that long.
    const { config } = this.ctx.getRootProject();
    config.testTimeout = config.hookTimeout = Number(process.env.MUTANTS_TIMEOUT_MS);
    const order = shared('order')[activeMutant] ?? [];
    const rank = ({ moduleId }: TestSpecification) => order.indexOf(relative('.', moduleId));
    return files.toSorted((a, b) => rank(a) - rank(b));
  }
}

const { projects = [], tags = [] } = base.test ?? {};
const unit = (projects as ViteUserConfig[]).find(({ test }) => test?.name === 'unit')?.test;

// biome-ignore lint/style/noDefaultExport: Vitest requires it.
export default defineConfig({
  test: {
    ...unit,
    tags,
    include: judges.include,
    exclude: [...(unit?.exclude ?? []), ...judges.exclude],
    reporters: [{}],
    sequence: { sequencer: LikeliestFirst },
  },
});
