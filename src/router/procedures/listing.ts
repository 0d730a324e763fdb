/** The procedures and tasks that a Worker lists in `withProcedures`. */
import type { Planner } from '../../common/protocol/procedures.ts';
import type { ListedFunction, TaskAttempt } from '../../common/protocol/scheduled.ts';
import { type PlanInJson, plannerOf } from './planners.ts';

/** What a task gets from its object. */
export interface TaskHost {
  readonly env: object;
  /** Opens the tenant. `callDepth` is that of the calls that the task schedules. */
  open(callDepth: number): object;
}

/**
 * What `procedure()` and `task()` attach to their results (client/scheduled/definition.ts). It brings the client's code,
 * so this module needs none.
 */
type Definition = {
  readonly name: string;
  readonly attempts: number;
  readonly timeoutMs: number;
  readonly onFailure: Definition | undefined;
} & (ProcedureParts | TaskParts);

interface ProcedureParts {
  readonly isTask: false;
  /** The name under which callers reach the procedure. Without it, they run the function themselves. */
  listedAs?: string;
  readonly plan: PlanInJson;
}

interface TaskParts {
  readonly isTask: true;
  /** Absent if the task comes from a separate `quorate-client` of 0.13.0. */
  readonly concurrency?: number;
  run(input: string, attempt: TaskAttempt, env: object, store: object): Promise<unknown>;
}

const defaultConcurrency = 3;
const definitionKey = Symbol.for('quorate.procedure');
/** How many different procedures have been listed under each name. */
const listings = new Map<string, number>();

export class Listing {
  /** By the names under which callers reach the procedures. */
  readonly planners = new Map<string, Planner>();
  private readonly definitions = new Map<string, Definition>();

  /** Lets the procedures' calls go to the leader. Throws TypeError. */
  constructor(functions: readonly unknown[]) {
    const all = new Set(functions.map(definitionOf));
    for (const definition of all) {
      const { name, onFailure } = definition;
      if (this.definitions.has(name))
        throw new TypeError(
          `withProcedures() has two procedures with the name ${name}; rename one`,
        );
      this.definitions.set(name, definition);
      if (onFailure) all.add(onFailure);
    }
    for (const definition of all)
      if (!definition.isTask) this.planners.set(list(definition), plannerOf(definition.plan));
  }

  functionOf(name: string, host: TaskHost): ListedFunction | undefined {
    const definition = this.definitions.get(name);
    if (!definition) return undefined;
    const { attempts, timeoutMs, onFailure } = definition;
    const policy = { attempts, timeoutMs, onFailure: onFailure?.name };
    if (!definition.isTask)
      return {
        ...policy,
        isTask: false,
        plannerFor: (attempt) => plannerOf(definition.plan, attempt),
      };
    return {
      ...policy,
      isTask: true,
      concurrency: definition.concurrency ?? defaultConcurrency,
      run: async (input, attempt, depth) =>
        definition.run(input, attempt, host.env, host.open(depth)),
    };
  }
}

function definitionOf(listed: unknown): Definition {
  const definition = Object(listed)[definitionKey];
  if (definition?.isTask !== undefined) return definition;
  throw new TypeError(
    'withProcedures() needs the results of procedure() or task(), as in withProcedures(buy, refund). A separate quorate-client must be 0.13.0 or later',
  );
}

/** Another class may list another function of the same name, which the leader must not take for this one. */
function list(definition: Definition & ProcedureParts): string {
  if (definition.listedAs) return definition.listedAs;
  const { name } = definition;
  const earlier = listings.get(name) ?? 0;
  listings.set(name, earlier + 1);
  definition.listedAs = earlier === 0 ? name : `${name}#${earlier}`;
  return definition.listedAs;
}
