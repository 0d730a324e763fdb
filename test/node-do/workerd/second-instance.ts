/** A member restarts its object if another class is constructed on it. A test that inspects a second instance calls this first. */
export function allowSecondInstance(state: DurableObjectState): void {
  Reflect.get(globalThis, Symbol.for('quorate.classes')).delete(state);
}
