/**
 * Simulates members that are far apart. Group.pass cannot, because it delivers all messages in
 * flight when its time is up.
 */
import type { Message } from '../../../src/raft/types.ts';
import type { Group } from './group.ts';

const stepMs = 5;

export class FarGroup {
  private readonly group: Group;
  private readonly oneWayMs: number;
  private readonly inFlight: { readonly message: Message; readonly until: number }[] = [];

  constructor(group: Group, oneWayMs: number) {
    this.group = group;
    this.oneWayMs = oneWayMs;
  }

  /** Advances time, and starts a read at `reader` in every step. */
  passReading(ms: number, reader: string): void {
    for (const end = this.group.now + ms; this.group.now < end;) {
      this.group.read(reader);
      this.step();
    }
  }

  /** Advances time, and returns true as soon as `isDone` does. */
  pass(ms: number, isDone: () => boolean): boolean {
    for (const end = this.group.now + ms; this.group.now < end && !isDone();) this.step();
    return isDone();
  }

  private step(): void {
    const { group, inFlight } = this;
    for (const message of group.withhold())
      inFlight.push({ message, until: group.now + this.oneWayMs });
    const left = inFlight.findIndex(({ until }) => until > group.now);
    for (const { message } of inFlight.splice(0, left < 0 ? inFlight.length : left))
      group.step(message);
    for (const id of group.ids) group.tick(id);
    group.now += stepMs;
  }
}
