/**
 * The dialog that edits one key. It never overwrites a value that the user has not seen: each save
 * is conditional on the revision that was opened. If the key has changed since then, the dialog
 * shows both values and lets the user choose.
 */
import { keyText } from './key-list.js';
import { Conflict, QuorateError } from './quorate.js';
import { bytesOf, lineEndOf, sizeText, withLineEnd } from './text.js';

/** @typedef {import('./quorate.js').Item} Item */
/** @typedef {import('./quorate.js').Key} Key */
/** @typedef {ReturnType<typeof import('./quorate.js').connect>} Client */

/** The key being edited, and its state when editing began. */
/**
 * @typedef {object} Draft
 * @property {Client} db
 * @property {Key | null} key null for a new key that has no name yet
 * @property {string} prefix the prefix for a new key
 * @property {number} base the revision that the user has seen, or 0 if the key did not exist
 * @property {string} before the initial text of the field
 * @property {'\n' | '\r\n'} lineEnd
 * @property {boolean} isUnknown whether a save got no response
 */

const shownCharsMax = 20_000;
/** A browser's text field takes seconds to lay out much more. */
const editedCharsMax = 100_000;

export class Editor {
  /** @type {Draft | null} */
  #draft = null;
  /** @type {Item | null} the current item, if the user has not seen it */
  #theirs = null;
  #isBusy = false;

  /**
   * @param {HTMLDialogElement} dialog
   * @param {() => void} onClose
   */
  constructor(dialog, onClose) {
    const part = (/** @type {string} */ selector) => {
      const found = dialog.querySelector(selector);
      if (!found) throw new Error(`the editor has no ${selector}`);
      return /** @type {HTMLElement} */ (found);
    };
    this.dialog = dialog;
    this.form = /** @type {HTMLFormElement} */ (part('form'));
    this.key = /** @type {HTMLInputElement} */ (part('[name=key]'));
    this.value = /** @type {HTMLTextAreaElement} */ (part('[name=value]'));
    this.title = part('h2');
    this.keyField = part('#key-field');
    this.keyPrefix = part('#key-prefix');
    this.valueField = part('#value-field');
    this.note = part('#note');
    this.conflict = part('#conflict');
    this.conflictText = part('#conflict-text');
    this.conflictField = part('#conflict-field');
    this.conflictValue = /** @type {HTMLTextAreaElement} */ (part('#conflict-value'));
    this.takeTheirs = part('#take-theirs');
    this.problem = part('#editor-problem');
    this.delete = part('#delete');
    this.save = /** @type {HTMLButtonElement} */ (part('#save'));
    this.form.addEventListener('submit', (event) => {
      event.preventDefault();
      void this.#save();
    });
    this.value.addEventListener('keydown', ({ key, ctrlKey, metaKey }) => {
      if (key === 'Enter' && (ctrlKey || metaKey)) this.form.requestSubmit(this.save);
    });
    this.delete.addEventListener('click', () => void this.#delete());
    this.delete.addEventListener('blur', () => this.#askAgain());
    this.takeTheirs.addEventListener('click', () => this.#takeTheirs());
    part('#keep-mine').addEventListener('click', () => this.#keepMine());
    part('#cancel').addEventListener('click', () => dialog.close());
    dialog.addEventListener('cancel', (event) => this.#guardEscape(event));
    dialog.addEventListener('close', () => {
      this.#draft = null;
      onClose();
    });
  }

  /** @param {Client} db @param {string} prefix */
  openNew(db, prefix) {
    this.#begin({ db, key: null, prefix, base: 0, before: '', lineEnd: '\n' });
    this.title.textContent = 'New key';
    this.keyField.hidden = false;
    this.keyPrefix.textContent = prefix;
    this.key.value = '';
    this.key.readOnly = false;
    this.#show({ value: '', encoding: 'utf8' });
    this.delete.hidden = true;
    this.key.focus();
  }

  /** @param {Client} db @param {Item} item */
  open(db, item) {
    const { value = '', encoding = 'utf8' } = item.toJSON();
    const before = encoding === 'utf8' ? value : '';
    const lineEnd = lineEndOf(value);
    this.#begin({ db, key: item.keyBytes, prefix: '', base: item.revision, before, lineEnd });
    this.title.textContent = keyText(item);
    this.keyField.hidden = true;
    this.#show({ value, encoding });
    this.delete.hidden = false;
    if (this.valueField.hidden) this.delete.focus();
    else this.value.focus();
    this.value.setSelectionRange(0, 0);
  }

  /**
   * Handles changed keys. The change may be our own save, whose response has not arrived yet.
   * @param {ReadonlyMap<string, Item>} items
   */
  hear(items) {
    const draft = this.#draft;
    if (draft === null || draft.key === null || this.#isBusy) return;
    const id = String(draft.key);
    const now = [...items.values()].find((item) => String(item.keyBytes) === id);
    this.#compare(draft, now ?? null);
  }

  /** @param {Omit<Draft, 'isUnknown'>} draft */
  #begin(draft) {
    this.#draft = { ...draft, isUnknown: false };
    this.#theirs = null;
    this.conflict.hidden = true;
    this.problem.hidden = true;
    this.#askAgain();
    if (!this.dialog.open) this.dialog.showModal();
  }

  /** @param {{ value: string, encoding?: 'utf8' | 'base64' }} shown */
  #show(shown) {
    const { value, encoding } = shown;
    const isText = encoding === 'utf8';
    const isShort = value.length <= editedCharsMax;
    this.value.value = isText ? value.slice(0, isShort ? editedCharsMax : shownCharsMax) : '';
    // A text field changes some values, such as those with mixed line endings.
    const isKept = isText && this.#text() === value;
    this.valueField.hidden = !isText;
    this.value.readOnly = !isKept;
    this.save.hidden = !isKept;
    this.note.hidden = isKept;
    const size = sizeText(bytesOf(shown));
    if (!isText)
      this.note.textContent = `This value is binary (${size}) and cannot be edited here.`;
    else if (!isShort)
      this.note.textContent = `This value is too large to edit here (${size}). Only the beginning is shown.`;
    else
      this.note.textContent =
        'This value is read-only, because a text field would change it (usually its line endings).';
  }

  /** The text to save, with its original line endings. */
  #text() {
    return withLineEnd(this.value.value, this.#draft?.lineEnd ?? '\n');
  }

  /**
   * Shows the key's current value if the user has not seen it yet.
   * @param {Draft} draft
   * @param {Item | null} now
   */
  #compare(draft, now) {
    const revision = now?.revision ?? 0;
    const shown = now?.toJSON();
    if (revision === draft.base) return;
    if (shown?.encoding === 'utf8' && shown.value === this.#text()) {
      // The key already has the user's value, typically after a save that got no response.
      draft.base = revision;
      this.conflict.hidden = true;
      if (draft.isUnknown) this.dialog.close();
      return;
    }
    if (now !== null && draft.base !== 0 && this.#text() === draft.before) {
      // The user has not edited the field.
      this.open(draft.db, now);
      return this.#fail(`Someone else just changed this key, at revision ${revision}.`);
    }
    this.#theirs = now;
    this.conflict.hidden = false;
    this.takeTheirs.textContent = now === null ? 'Close' : 'Discard my changes';
    this.conflictField.hidden = now === null;
    if (now === null) {
      this.conflictText.textContent = 'Someone else deleted this key while you were editing.';
      return;
    }
    const what =
      draft.base === 0
        ? 'This key already exists. It was written'
        : 'Someone else changed this key';
    this.conflictText.textContent = `${what} at revision ${revision}.`;
    this.conflictValue.value =
      shown?.encoding === 'base64'
        ? `${sizeText(bytesOf(shown))} of binary data`
        : now.text().slice(0, shownCharsMax) + (now.text().length > shownCharsMax ? ' …' : '');
  }

  #takeTheirs() {
    const { db } = this.#draft ?? {};
    if (db === undefined || this.#theirs === null) this.dialog.close();
    else this.open(db, this.#theirs);
  }

  /** Lets the next save overwrite the value that the user has just seen, but no later change. */
  #keepMine() {
    if (this.#draft === null) return;
    this.#draft.base = this.#theirs?.revision ?? 0;
    this.conflict.hidden = true;
    this.value.focus();
  }

  async #save() {
    const draft = this.#draft;
    if (draft === null || this.#isBusy) return;
    if (!this.conflict.hidden)
      return this.#fail('First choose whether to keep or discard your changes.');
    if (draft.key === null) {
      if (this.key.value === '') return this.#fail('Enter a name for the key.');
      draft.key = new TextEncoder().encode(draft.prefix + this.key.value);
    } else if (draft.base !== 0 && this.#text() === draft.before) {
      return this.dialog.close();
    }
    const { db, key, base } = draft;
    const text = this.#text();
    await this.#ask(draft, () => db.put(key, text, { ifRevision: base }));
  }

  /** The first click asks for confirmation. */
  async #delete() {
    const draft = this.#draft;
    if (draft === null || draft.key === null || draft.base === 0 || this.#isBusy) return;
    if (!this.conflict.hidden)
      return this.#fail('First choose whether to keep or discard your changes.');
    if (this.delete.dataset.asked !== 'yes') {
      this.delete.dataset.asked = 'yes';
      this.delete.textContent = 'Confirm delete';
      return;
    }
    const { db, key, base } = draft;
    await this.#ask(draft, () => db.delete(key, { ifRevision: base }));
  }

  #askAgain() {
    this.delete.dataset.asked = 'no';
    this.delete.textContent = 'Delete';
  }

  /**
   * @param {Draft} draft
   * @param {() => Promise<unknown>} write
   */
  async #ask(draft, write) {
    this.#setBusy(true);
    this.problem.hidden = true;
    try {
      await write();
      if (this.#draft === draft) this.dialog.close();
    } catch (error) {
      if (!(error instanceof QuorateError)) throw error;
      if (this.#draft === draft) this.#explain(draft, error);
    } finally {
      this.#setBusy(false);
    }
  }

  /** @param {Draft} draft @param {QuorateError} error */
  #explain(draft, error) {
    const isUnknown = error.outcome === 'unknown';
    draft.isUnknown ||= isUnknown;
    if (!(error instanceof Conflict)) {
      const more = 'Your change may not have been saved. It is safe to save again.';
      return this.#fail(isUnknown ? `${error.message} ${more}` : error.message);
    }
    this.key.readOnly = true;
    // A large value is not part of the error. It arrives with the next update of the list.
    if (error.item !== undefined) this.#compare(draft, error.item);
    else this.#fail('Someone else changed this key while you were editing.');
  }

  /** @param {string} message */
  #fail(message) {
    this.problem.textContent = message;
    this.problem.hidden = false;
  }

  /** @param {boolean} isBusy */
  #setBusy(isBusy) {
    this.#isBusy = isBusy;
    this.save.disabled = isBusy;
    this.save.textContent = isBusy ? 'Saving' : 'Save';
  }

  /** With unsaved changes, the first Escape warns and the second discards them. */
  #guardEscape(/** @type {Event} */ event) {
    const isChanged = !this.value.readOnly && this.#text() !== this.#draft?.before;
    const message = 'You have unsaved changes. Press Escape again to discard them.';
    if (!isChanged || this.problem.textContent === message) return;
    event.preventDefault();
    this.#fail(message);
  }
}
