/** What a leader and its task objects know of each other (src/node-do/scheduled/README.md#task-objects). */
import type { TaskBatch } from '../gen/tasks_pb.js';
import { type MemberName, parseMemberName } from './member.ts';

/** A task object's name, without the tenant's ID. Each slot has its own objects, which are created near its member. */
export const taskObjectName = (slot: number, number: number) => `${slot}/tasks/${number}`;

/** Returns the member that wakes the task object with this full name, or null if the name has another form. */
export function parseTaskObjectName(name: string): MemberName | null {
  const [, member] = /^(.+)\/tasks\/\d+$/.exec(name) ?? [];
  return member ? parseMemberName(member) : null;
}

/** The leader's requests to a task object. They have no body. */
export const taskObjectPaths = {
  wake: 'http://tasks/wake',
  abort: 'http://tasks/abort',
} as const;
export type TaskObjectPath = keyof typeof taskObjectPaths;

/** The result of a task object's report. After 'unknown', a batch may have been claimed. */
export type Exchanged = TaskBatch | 'unknown' | 'refused' | 'deleted';
