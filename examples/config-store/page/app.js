/**
 * The page's entry point. The URL selects the keys (`?tenant=acme&prefix=config/`). The client
 * keeps them up to date and reconnects automatically.
 */
import { Editor } from './editor.js';
import { KeyList } from './key-list.js';
import { connect, QuorateError } from './quorate.js';
import { serviceUrl } from './settings.js';

/** @typedef {import('./quorate.js').Item} Item */

const prefixUnlessSaid = 'config/';
const samples = {
  greeting: 'hello',
  'limits.json': '{\n  "requestsPerSecond": 50\n}',
  'features/dark-mode': 'on',
};

/** @param {string} id */
function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no #${id}`);
  return found;
}

const scope = /** @type {HTMLFormElement} */ (element('scope'));
const keys = element('keys');
const list = new KeyList(keys, /** @type {HTMLTemplateElement} */ (element('row')), (name) => {
  const item = config?.items.get(name);
  if (item) editor.open(db, item);
});
const editor = new Editor(/** @type {HTMLDialogElement} */ (element('editor')), () =>
  element('add').focus(),
);

/** The token is kept only in memory, never in the URL. */
let token = '';
let prefix = prefixUnlessSaid;
let db = connect(serviceUrl);
/** @type {import('./quorate.js').Config<Record<string, unknown>> | null} */
let config = null;
let ending = new AbortController();

/** Loads and shows the keys that the URL selects. */
async function begin() {
  ending.abort();
  ending = new AbortController();
  const { signal } = ending;
  const query = new URLSearchParams(location.search);
  const tenant = query.get('tenant') ?? '';
  prefix = query.get('prefix') ?? prefixUnlessSaid;
  field('tenant').value = tenant;
  field('prefix').value = prefix;
  document.title = prefix === '' ? 'Configuration' : `${prefix} · Configuration`;
  config = null;
  list.show(new Map());
  element('empty').hidden = true;
  showState('reading', null);
  db = connect(serviceUrl, {
    token,
    ...(tenant === '' ? {} : { tenant }),
    onEvent: (event) => {
      if (event.type === 'config' && !signal.aborted)
        showState(event.state === 'stale' ? 'reconnecting' : 'live', null);
    },
  });
  try {
    const read = await db.config(prefix, { signal });
    if (signal.aborted) return;
    config = read;
    read.on('change', show);
    show();
  } catch (error) {
    if (!signal.aborted) showState('refused', error);
  }
}

/** @param {string} name */
function field(name) {
  return /** @type {HTMLInputElement} */ (scope.elements.namedItem(name));
}

function show() {
  if (config === null) return;
  list.show(config.items);
  editor.hear(config.items);
  element('empty').hidden = config.items.size > 0;
  element('empty-text').textContent =
    prefix === '' ? 'There are no keys yet.' : `No keys start with “${prefix}” yet.`;
  setText('revision', `revision ${config.revision}`);
}

const stateTexts = {
  reading: 'Loading',
  live: 'Live',
  reconnecting: 'Reconnecting',
  refused: 'Stopped',
};

/** @param {keyof typeof stateTexts} phase @param {unknown} error */
function showState(phase, error) {
  element('state').dataset.phase = phase;
  setText('state-text', stateTexts[phase]);
  setText('problem', error instanceof Error ? error.message : '');
  element('problem').hidden = error === null;
  keys.classList.toggle('stale', phase === 'reconnecting');
  if (!(error instanceof QuorateError) || error.code !== 'unauthenticated') return;
  element('token-field').hidden = false;
  field('token').focus();
}

/** Skips unchanged text, which a screen reader would announce again. @param {string} id @param {string} text */
function setText(id, text) {
  if (element(id).textContent !== text) element(id).textContent = text;
}

scope.addEventListener('submit', (event) => {
  event.preventDefault();
  token = field('token').value;
  const query = new URLSearchParams({ prefix: field('prefix').value });
  const tenant = field('tenant').value.trim();
  if (tenant !== '') query.set('tenant', tenant);
  history.pushState(null, '', `?${query}`);
  void begin();
});
element('add').addEventListener('click', () => editor.openNew(db, prefix));
element('samples').addEventListener('click', async () => {
  try {
    for (const [name, value] of Object.entries(samples))
      await db.put(prefix + name, value, { ifRevision: 0 });
  } catch (error) {
    setText('problem', error instanceof Error ? error.message : String(error));
    element('problem').hidden = false;
  }
});
window.addEventListener('popstate', () => void begin());
void begin();
