/** Finds the client's functions and public methods that no program calls. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

const sources = globSync(join(import.meta.dirname, '../../../client/**/*.ts')).map((path) =>
  readFileSync(path, 'utf8'),
);

/** The bundle does not show which members are private. A name counts only if it is private in the class at hand. */
const classes = sources.flatMap((source) => source.match(/^(export )?class .*?^\}/gms) ?? []);

function isPrivate(owner: object, name: string): boolean {
  const hidden = new RegExp(`(private|protected) (\\w+ )*\\*?${name}\\b`);
  const isPrototype = Object.hasOwn(owner, 'constructor');
  const siblings = isPrototype ? Object.getOwnPropertyNames(owner).slice(1) : [];
  return (
    owner.constructor !== Object &&
    classes.some((text) => hidden.test(text) && siblings.every((each) => text.includes(each)))
  );
}

const isBuiltIn = (value: unknown) =>
  typeof value !== 'function' || /^class\b|\[native code\]/.test(String(value));

export class MethodTracker {
  /** Keyed by name and code, because each scenario loads the client again. */
  private readonly paths = new Map<string, string>();
  private readonly called = new Set<string>();
  private readonly seen = new WeakSet<object>();

  get uncalled(): string[] {
    return [...this.paths].filter(([key]) => !this.called.has(key)).map(([, path]) => path);
  }

  /** Tracks the value's methods, and those of whatever they return or pass to a callback. */
  observe<T>(value: T, path: string): T {
    if (typeof value !== 'object' || !value || this.seen.has(value)) return value;
    this.seen.add(value);
    if (value instanceof Promise)
      value.then(
        (result) => this.observe(result, path),
        () => {},
      );
    const isPlatforms =
      Symbol.toStringTag in value || [Object.prototype, Array.prototype].includes(value);
    if (isPlatforms) return value;
    for (const [name, { value: member }] of Object.entries(
      Object.getOwnPropertyDescriptors(value),
    )) {
      if (isPrivate(value, name)) continue;
      if (isBuiltIn(member)) this.observe(member, `${path}.${name}`);
      else Reflect.set(value, name, this.track(member, name, `${path}.${name}()`));
    }
    this.observe(Object.getPrototypeOf(value), path);
    return value;
  }

  private track(method: () => unknown, name: string, path: string) {
    const key = name + method;
    if (!this.paths.has(key)) this.paths.set(key, path);
    // A proxy keeps the function's properties, such as a procedure's definition.
    const spy = (argument: unknown) =>
      typeof argument === 'function'
        ? new Proxy(argument, {
            apply: (_, __, args) => argument(...args.map((each) => this.observe(each, path))),
          })
        : argument;
    return new Proxy(method, {
      apply: (_, self, args) => {
        this.called.add(key);
        return this.observe(Reflect.apply(method, self, args.map(spy)), path);
      },
    });
  }
}
