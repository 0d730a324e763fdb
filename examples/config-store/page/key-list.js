/**
 * The list of keys. Stored values are rendered as text, never as HTML. Rows are reused, so that
 * focus and scroll position survive changes by other clients.
 */
import { bytesOf, preview, sizeText } from './text.js';

/** @typedef {import('./quorate.js').Item} Item */

export class KeyList {
  /** @type {Map<string, HTMLElement>} by name: the key without its prefix */
  #rows = new Map();

  /**
   * @param {HTMLElement} list
   * @param {HTMLTemplateElement} template of a row
   * @param {(name: string) => void} onOpen
   */
  constructor(list, template, onOpen) {
    this.list = list;
    this.template = template;
    list.addEventListener('click', ({ target }) => {
      const row = target instanceof Element ? target.closest('li') : null;
      if (row?.dataset.id !== undefined) onOpen(row.dataset.id);
    });
  }

  /** @param {ReadonlyMap<string, Item>} items */
  show(items) {
    const wasEmpty = this.#rows.size === 0;
    for (const [id, row] of this.#rows) if (!items.has(id)) this.#remove(id, row);
    const sorted = [...items].sort(([, a], [, b]) => (a.key < b.key ? -1 : 1));
    /** @type {Element | null} */
    let place = this.list.firstElementChild;
    for (const [id, item] of sorted) {
      const row = this.#rows.get(id) ?? this.#add(id);
      const revision = String(item.revision);
      if (row.dataset.revision !== revision) {
        row.dataset.revision = revision;
        fill(row, item);
        if (!wasEmpty) flash(row);
      }
      if (row === place) place = row.nextElementSibling;
      else this.list.insertBefore(row, place);
    }
  }

  /** @param {string} id */
  focus(id) {
    this.#rows.get(id)?.querySelector('button')?.focus();
  }

  /** @param {string} id */
  #add(id) {
    const copy = /** @type {DocumentFragment} */ (this.template.content.cloneNode(true));
    const row = /** @type {HTMLElement} */ (copy.firstElementChild);
    row.dataset.id = id;
    this.#rows.set(id, row);
    return row;
  }

  /** @param {string} id @param {HTMLElement} row */
  #remove(id, row) {
    // Keeps the keyboard's focus at the next row, instead of moving it to the top of the page.
    const neighbour = row.nextElementSibling ?? row.previousElementSibling;
    if (row.contains(document.activeElement)) neighbour?.querySelector('button')?.focus();
    row.remove();
    this.#rows.delete(id);
  }
}

/** @param {HTMLElement} row @param {Item} item */
function fill(row, item) {
  const shown = item.toJSON();
  const { text, isCut } = preview(shown);
  const [key, value, facts] = ['.key', '.value', '.facts'].map(
    (selector) => /** @type {HTMLElement} */ (row.querySelector(selector)),
  );
  if (!key || !value || !facts) throw new Error('a row has a key, a value and facts');
  key.textContent = keyText(item);
  value.textContent = shown.value === '' ? 'empty' : text;
  value.classList.toggle('muted', shown.value === '');
  value.classList.toggle('binary', shown.encoding === 'base64');
  value.classList.toggle('cut', isCut);
  const size = isCut || shown.encoding === 'base64' ? `${sizeText(bytesOf(shown))} · ` : '';
  const kind = shown.encoding === 'base64' ? 'binary, ' : '';
  facts.textContent = `${kind}${size}revision ${item.revision}`;
}

/** @param {Item} item */
export function keyText(item) {
  return item.toJSON().key_encoding === 'base64' ? `${item.key} (base64)` : item.key;
}

/** @param {HTMLElement} row */
function flash(row) {
  row.animate([{ backgroundColor: 'var(--changed)' }, { backgroundColor: 'transparent' }], {
    duration: 2_000,
    easing: 'ease-out',
  });
}
