/** Small histories for individual checker rules that random histories rarely exercise. */
import { describe, expect, it } from 'vitest';
import { checkLinearizability } from '../../../cli/linearizability/check.ts';
import {
  type Compare,
  get,
  History,
  type Pending,
  put,
  remove,
  txn,
} from '../../../cli/linearizability/history.ts';
import { checkRevisions } from './revisions.ts';

function newHistory(): History {
  return new History(() => 0);
}

/** A transaction that only compares the value of `a`. */
function compareWith(value: string) {
  const compare: Compare = { key: 'a', target: 'value', relation: '=', operand: value };
  return txn({ compares: [compare] });
}

function succeed(pending: Pending): void {
  pending.complete({ revision: 1, succeeded: true, answers: [] });
}

/**
 * Adds two writes of unknown outcome, and two concurrent compares that each observe one of them.
 */
function addTwoObservedWrites(history: History): void {
  history.begin('x', put('a', 'x')).unknown();
  history.begin('y', put('a', 'y')).unknown();
  const compares = [history.begin(1, compareWith('x')), history.begin(2, compareWith('y'))];
  for (const pending of compares) succeed(pending);
}

describe('the search for a linear order', () => {
  it.each(['x', 'y'])(
    'distinguishes orders of the same writes by their final value: %s',
    (value) => {
      const history = newHistory();
      addTwoObservedWrites(history);
      succeed(history.begin(1, compareWith(value)));
      expect(checkLinearizability(history).verdict).toBe('linearizable');
    },
  );

  it('distinguishes orders of the same writes by the revision that they reach', () => {
    const history = newHistory();
    const compares = [{ key: 'a', target: 'modRevision', relation: '=', operand: 9 }] as const;
    history.begin('never', txn({ compares, success: [{ kind: 'put', key: 'a', value: 'n' }] }));
    // With two writers, neither is certain to have revision 5.
    for (const client of ['one', 'other']) history.begin(client, put('a', 'seen'));
    addTwoObservedWrites(history);
    history.begin(1, get('a')).found(5, [{ key: 'a', value: 'seen', modRevision: 5 }]);
    expect(checkLinearizability(history).verdict).toBe('linearizable');
  });

  it.each(['x', 'y'])('tracks which writes of unknown outcome are still unused: %s', (left) => {
    const history = newHistory();
    history.begin('x', put('a', 'x')).unknown();
    history.begin('y', put('a', 'y')).unknown();
    history.begin(1, put('a', 'first')).acknowledge(2);
    // One of the two has happened by then.
    const compares = [{ key: 'a', target: 'modRevision', relation: '!=', operand: 2 }] as const;
    succeed(history.begin(1, txn({ compares })));
    history.begin(1, put('a', 'second')).acknowledge(4);
    succeed(history.begin(1, compareWith(left)));
    expect(checkLinearizability(history).verdict).toBe('linearizable');
    succeed(history.begin(1, compareWith(left === 'x' ? 'y' : 'x')));
    succeed(history.begin(1, compareWith(left)));
    expect(checkLinearizability(history).verdict).toBe('not linearizable');
  });
});

it('both checkers allow a transaction of unknown outcome to take its failure branch', () => {
  const history = newHistory();
  const compares = compareWith('other').compares;
  history.begin(1, txn({ compares, failure: [{ kind: 'put', key: 'a', value: 'else' }] }));
  history.begin(2, get('a')).found(2, [{ key: 'a', value: 'else', modRevision: 2 }]);
  expect(checkLinearizability(history).verdict).toBe('linearizable');
  expect(checkRevisions(history)).toMatchObject({ violations: [], explained: 1 });
});

describe('the revision checker', () => {
  const rulesBroken = (history: History) =>
    checkRevisions(history).violations.map((violation) => violation.rule);

  /** Revision 4 belongs to one of two unobserved deletes. */
  function unseenDelete(): History {
    const history = newHistory();
    history.begin('of a', remove('a')).unknown();
    history.begin('of b', remove('b')).unknown();
    history.begin(1, put('a', '1')).acknowledge(2);
    history.begin(1, put('b', '1')).acknowledge(3);
    return history;
  }

  it('gives no revision to a write of a key that certainly did not change', () => {
    const history = newHistory();
    history.begin('a', put('a', '1')).unknown();
    history.begin(1, put('c', '1')).acknowledge(3);
    history.begin(1, get('a')).found(3, []);
    expect(rulesBroken(history)).toEqual(['every revision is written']);
  });

  it('lets an unobserved delete explain only one absence', () => {
    const history = unseenDelete();
    history.begin(1, get('a')).found(4, []);
    history.begin(1, put('a', '2')).acknowledge(5);
    history.begin(1, get('c')).found(6, []);
    expect(rulesBroken(history)).toEqual([]);
    history.begin(1, get('a')).found(6, []);
    expect(rulesBroken(history)).toEqual(['reads show the state']);
  });

  it('does not let an unobserved delete explain the absence of a later write', () => {
    const history = unseenDelete();
    history.begin(1, put('a', '2')).acknowledge(5);
    expect(rulesBroken(history)).toEqual([]);
    history.begin(1, get('a')).found(5, []);
    expect(rulesBroken(history)).toEqual(['reads show the state']);
  });
});
