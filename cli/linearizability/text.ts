/** Formats each operation as one line, for the checkers' error messages. */
import {
  branchOf,
  type Compare,
  type Operation,
  type StepResult,
  type TxnStep,
} from './history.ts';

export function textOf(operation: Operation): string {
  const { id, client, call, outcome, invoked, completed } = operation;
  const interval = `[${invoked}, ${completed === Number.POSITIVE_INFINITY ? '...' : completed}]`;
  const times = Number.isFinite(operation.completedMs)
    ? `${round(operation.invokedMs)}-${round(operation.completedMs)} ms`
    : `from ${round(operation.invokedMs)} ms`;
  const parts = [`#${id}`, `client ${client}`, interval, times];
  if (call.serializable) parts.push('serializable');
  if (call.compares.length > 0) parts.push(`if ${call.compares.map(compareText).join(' and ')}`);
  if (outcome.type === 'ok') {
    const steps = branchOf(call, outcome.succeeded);
    if (call.compares.length > 0) parts.push(outcome.succeeded ? '(held)' : '(did not hold)');
    parts.push(
      steps.map((step, at) => `${stepText(step)}${resultText(outcome.answers[at])}`).join(),
    );
    parts.push(`at revision ${outcome.revision}`);
    if (outcome.servedBy !== undefined) parts.push(`by ${outcome.servedBy}`);
  } else {
    parts.push(call.success.map(stepText).join());
    if (call.failure.length > 0) parts.push(`else ${call.failure.map(stepText).join()}`);
    parts.push(outcome.type);
  }
  return parts.join(' ');
}

function compareText({ key, target, relation, operand }: Compare): string {
  return `${target}(${key}) ${relation} ${operand}`;
}

function stepText(step: TxnStep): string {
  switch (step.kind) {
    case 'put':
      return `put ${step.key}=${step.value}`;
    case 'delete':
      return `delete ${step.key}`;
    case 'get':
      return `get ${step.key}${atText(step.at)}`;
    case 'range':
      return `range ${step.start}..${step.end}${atText(step.at)}`;
  }
}

function atText(at: number | undefined): string {
  return at === undefined ? '' : `@${at}`;
}

function resultText(result: StepResult | undefined): string {
  switch (result?.kind) {
    case undefined:
    case 'put':
      return '';
    case 'delete':
      return result.deleted ? ' (deleted)' : ' (was absent)';
    case 'get':
    case 'range': {
      const printed = result.found.slice(0, foundMax).map((version) => {
        return `${version.key}=${version.value}@${version.modRevision}`;
      });
      const more = result.found.length - printed.length;
      return ` -> ${printed.join(' ') || 'absent'}${more > 0 ? ` and ${more} more` : ''}`;
    }
  }
}

/** The maximum number of versions to show for one result. */
const foundMax = 8;

function round(ms: number): number {
  return Math.round(ms * 10) / 10;
}
