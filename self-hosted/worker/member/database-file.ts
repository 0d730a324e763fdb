/**
 * A slot's access to its database file on a self-hosted node: its note (self-hosted/common/slot-notes.ts), and its
 * requests to `quorate serve`. The Worker must never open the file itself, because closing it would
 * release SQLite's locks.
 */

import type { NodeDisk, Platform, SlotNote } from '../../../src/node-do/platform.ts';
import { hasSchema } from '../../../src/node-do/storage/schema.ts';
import { databaseRoom } from '../../common/database-room.ts';
import { hasRoomFor, isDiskFull } from '../../common/disk.ts';
import { filePaths, noteNameOf, slotNotesDirectory } from '../../common/slot-notes.ts';

type Service = Pick<Fetcher, 'fetch'>;
type Describe = () => SlotNote | null | 'unchanged';

/** A member's progress is noted at most this often, which keeps the note off the path of writes. */
const noteEveryMs = 1_000;

export class LocalDatabaseFile implements NodeDisk {
  note: SlotNote | null = null;
  private readonly ctx: DurableObjectState;
  private readonly notes: Service;
  private readonly files: Service;
  private readonly noteName: string;
  private readonly describe: Describe;
  /** The note as it is on the disk, or null if there is none. */
  private saved: string | null = null;
  private hasNotedMember = false;
  private isDue = false;
  private saving = Promise.resolve();

  /** `describe` returns the note for the slot's current state. */
  constructor(ctx: DurableObjectState, notes: Service, files: Service, describe: Describe) {
    this.ctx = ctx;
    this.notes = notes;
    this.files = files;
    this.noteName = noteNameOf(ctx.id.name ?? '');
    this.describe = describe;
  }

  /** Extends the platform with the features of a self-hosted node. */
  async attachTo(platform: Platform): Promise<Platform> {
    this.note = await this.readNote().catch((error: unknown) => {
      // Without the note, an empty database may be a lost one.
      if (!hasSchema(platform.sql)) throw error;
      return null;
    });
    // A member that has data may have no note yet.
    if (this.note?.boot === undefined && hasSchema(platform.sql)) this.changed();
    return {
      ...platform,
      disk: this,
      isDiskFull: () => isDiskFull(platform.tenant),
      hasRoomFor,
      transaction: (work) => {
        platform.transaction(work);
        this.changed();
      },
      write: (work) => {
        platform.write(work);
        this.changed();
      },
    };
  }

  erase(): void {
    // workerd replaces the file before this call returns.
    this.ctx.storage.deleteAll().catch(() => {});
  }

  private get noteUrl(): string {
    return `http://notes/${slotNotesDirectory}/${this.noteName}`;
  }

  get name(): string {
    return `${this.ctx.id}.sqlite`;
  }

  get lossAdvice(): string {
    return (
      `its database file ${this.name} is missing, empty or older than it was, so this member does not serve. ` +
      'If a majority of the members have their data, they replace this member. Otherwise, see "A database file is lost" in ' +
      'the troubleshooting guide: put the file back, or accept the loss by stopping the server and deleting ' +
      `notes/${slotNotesDirectory}/${this.noteName} in the data directory, and then restore a backup`
    );
  }

  private async readNote(): Promise<SlotNote | null> {
    const response = await this.notes.fetch(this.noteUrl);
    if (response.status === 404) return null;
    if (!response.ok) throw new Error(`cannot read ${this.noteName}: status ${response.status}`);
    this.saved = await response.text();
    try {
      return { ...(JSON.parse(this.saved) as SlotNote) };
    } catch {
      // A power failure may empty the note, and those that node/serving/legacy.ts adds start empty.
      return {};
    }
  }

  /** Called after each transaction. */
  private changed(): void {
    if (this.isDue) return;
    this.isDue = true;
    setTimeout(
      () => {
        this.isDue = false;
        // An outdated note is harmless, and the next change tries again.
        this.saving = this.saving.then(() => this.saveNote()).catch(() => {});
      },
      this.hasNotedMember ? noteEveryMs : 0,
    );
  }

  /** The output gate holds the request back until the state that the note describes is durable. */
  private async saveNote(): Promise<void> {
    const note = this.describe();
    if (note === 'unchanged') return;
    // `file` is for operators, who cannot derive it from the slot's name.
    const text = note && JSON.stringify({ ...note, file: this.name });
    if (text === this.saved) return;
    this.hasNotedMember = Boolean(note?.committed);
    const init = text === null ? { method: 'DELETE' } : { method: 'PUT', body: text };
    const response = await databaseRoom().writeNote(() => this.notes.fetch(this.noteUrl, init));
    if (response.ok) this.saved = text;
  }

  async bytes(): Promise<number> {
    return Number(await this.request('GET', filePaths.size));
  }

  async defragmentAtNextStart(): Promise<void> {
    await this.request('POST', filePaths.defragment);
  }

  async deleteDamagedCopies(): Promise<void> {
    await this.request('DELETE', filePaths.damaged);
  }

  private async request(method: string, path: string): Promise<string> {
    const response = await this.files.fetch(`http://files${path}${this.ctx.id}`, { method });
    const text = await response.text();
    if (!response.ok) throw new Error(text);
    return text;
  }
}
