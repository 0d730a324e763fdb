/**
 * The customer's page. Wrangler bundles this file into public/page.js.
 *
 * All tabs share this state in localStorage:
 *   customer             the ID of the customer who is signed in
 *   new-key              the key of a new account, until the customer has saved it or is signed out
 *   CUSTOMER/payment/ID  the amount of a payment whose outcome is unknown
 *   CUSTOMER/receipt     the outcome of the last payment
 */
import { connect } from 'quorate/client';

const $ = (id) => document.getElementById(id);
const say = (text) => ($('message').textContent = text);
const credits = (amount) => `${amount} ${amount === 1 ? 'credit' : 'credits'}`;
const keysOf = (prefix) => Object.keys(localStorage).filter((key) => key.startsWith(prefix));
const unsettledKey = () => keysOf(`${customer}/payment/`)[0];

const suspended = 'This account is suspended.';

/** The customer whom this tab shows, or null. */
let customer;
let stopFollowing;

/** Returns null if the response is lost, or takes too long. */
function send(method, path, body, headers) {
  const signal = AbortSignal.timeout(30_000);
  return fetch(path, { method, headers, body: JSON.stringify(body), signal }).catch(() => null);
}

/** Shows the shared state, which another tab may have changed. */
function render() {
  if (customer !== localStorage.getItem('customer')) {
    customer = localStorage.getItem('customer');
    stopFollowing?.();
    $('entrance').hidden = Boolean(customer);
    $('sign-out').hidden = !customer;
    $('account').hidden = $('stale').hidden = true;
    for (const id of ['owner', 'balance', 'message']) $(id).textContent = '';
    for (const form of document.forms) form.reset();
    $('export').search = `customer=${customer}`;
    stopFollowing = customer ? followBalance(customer) : undefined;
  }
  $('new-key').textContent = localStorage.getItem('new-key');
  $('unsaved').hidden = !$('new-key').textContent;
  const key = unsettledKey();
  // "Try again" must not stay beside a payment that another attempt has settled.
  if (!key && !$('unsettled').hidden) say('');
  $('pay').elements.fields.disabled = Boolean(key);
  $('unsettled').hidden = !key;
  $('unsettled-amount').textContent = key ? credits(Number(localStorage.getItem(key))) : '';
  $('receipt').textContent = key ? '' : localStorage.getItem(`${customer}/receipt`);
}

/** Returns to the sign-in form, unless somebody else has signed in since. */
function leave(id, message = 'Your session has ended. Sign in again.') {
  if (localStorage.getItem('customer') === id)
    for (const key of ['customer', 'new-key']) localStorage.removeItem(key);
  render();
  if (!customer) say(message);
}

/** A live value reconnects by itself, and loads again after a restore. Returns a function that stops it. */
function followBalance(id) {
  const account = connect('/my/store').live({ prefix: 'account/' });
  return account.subscribe(({ items, error }) => {
    $('stale').hidden = !error;
    if (!error && $('message').textContent === suspended) say('');
    // A live value keeps its items during an outage, and loses them only if a read is refused.
    if (items.length > 0) showAccount(items);
    else if (error?.code === 'tenant-not-found') leave(id, 'This account has been deleted.');
    else if (error?.status === 401) leave(id);
    else if (error?.code === 'tenant-suspended') say(suspended);
  });
}

function showAccount(items) {
  const account = Object.fromEntries(items.map(({ key, value }) => [key, JSON.parse(value)]));
  $('owner').textContent = account['account/profile']?.name;
  $('balance').textContent = credits(account['account/credits']);
  $('account').hidden = false;
}

/** Sends a saved payment. Every attempt has the same ID, so the Worker charges it at most once. */
async function settle(key) {
  const [payer, , id] = key.split('/');
  const amount = Number(localStorage.getItem(key));
  say('');
  const response = await send('POST', `/my/payments?customer=${payer}`, { id, amount });
  // Another attempt may have settled the payment in the meantime.
  if (localStorage.getItem(key) === null) return render();
  const receipt = {
    200: `Paid ${credits(amount)}.`,
    201: `Paid ${credits(amount)}.`,
    400: `Not paid: ${amount} is not a valid amount.`,
    402: `Not paid: your balance does not cover ${credits(amount)}.`,
  }[response?.status];
  // Any other response, even a 401, leaves open whether an earlier attempt was charged.
  if (!receipt) return showFailure(payer, response);
  localStorage.setItem(`${payer}/receipt`, receipt);
  localStorage.removeItem(key);
  render();
}

function showFailure(id, response) {
  if (id !== customer) return;
  if (response?.status === 401) leave(id);
  else if (response?.status === 403) say(suspended);
  else say('The service did not confirm your request. Try again.');
}

/** The form is disabled while a payment is unsettled, and so loses the focus. */
function refocus() {
  if (document.activeElement.matches('body, :disabled, [hidden] *'))
    (unsettledKey() ? $('retry') : $('pay').elements.amount).focus();
}

$('pay').onsubmit = (event) => {
  event.preventDefault();
  if (unsettledKey()) return render();
  // The payment is saved before it is sent, so it survives a reload, a closed tab and a sign-out.
  const key = `${customer}/payment/${crypto.randomUUID()}`;
  localStorage.setItem(key, $('pay').elements.amount.valueAsNumber);
  $('pay').reset();
  render();
  settle(key).then(refocus);
};

$('retry').onclick = () => (unsettledKey() ? settle(unsettledKey()).then(refocus) : render());

/** `refusals` has the message for each status that the customer can correct. */
async function enter(form, path, body, headers, refusals) {
  // The late response to a second click could sign the customer in again after a sign-out.
  form.elements.enter.disabled = true;
  say('Signing in…');
  const response = await send('POST', path, body, headers);
  const account = response?.ok && (await response.json().catch(() => null));
  form.elements.enter.disabled = false;
  if (account) localStorage.setItem('customer', account.id);
  else if (refusals[response?.status]) say(refusals[response.status]);
  else showFailure(null, response);
  return Boolean(account);
}

$('sign-in').onsubmit = async (event) => {
  event.preventDefault();
  const body = { accountKey: $('sign-in').elements.key.value.trim().toLowerCase() };
  const unknown = 'No account has this key. Check it for typing errors.';
  await enter($('sign-in'), '/signin', body, {}, { 400: unknown, 401: unknown });
  render();
};

/** A retry sends the same key, and so creates no second account. Whoever changes the form gets a new one. */
let signUpKey;
$('sign-up').oninput = () => (signUpKey = undefined);

$('sign-up').onsubmit = async (event) => {
  event.preventDefault();
  const { name, invitation } = $('sign-up').elements;
  signUpKey ??= crypto.randomUUID();
  const body = { accountKey: signUpKey, name: name.value };
  const headers = { authorization: `Bearer ${invitation.value}` };
  const refusals = { 400: 'The name is not valid.', 401: 'The invitation code is wrong.' };
  if (!(await enter($('sign-up'), '/signup', body, headers, refusals))) return;
  localStorage.setItem('new-key', body.accountKey);
  signUpKey = undefined;
  render();
};

$('saved').onclick = () => {
  localStorage.removeItem('new-key');
  render();
};

$('sign-out').onclick = async () => {
  const id = customer;
  const question = 'Sign out without saving your account key? You cannot sign in again without it.';
  if (localStorage.getItem('new-key') && !confirm(question)) return;
  say('Signing out…');
  const response = await send('POST', '/my/signout');
  if (response?.status === 202)
    leave(id, 'This browser is signed out. A copy of its session may work for up to 24 hours.');
  else if (response?.ok || response?.status === 401) leave(id, 'You are signed out.');
  else say('You may still be signed in, because the service did not confirm it. Try again.');
};

$('export').onclick = async (event) => {
  event.preventDefault();
  const id = customer;
  say('Exporting…');
  const response = await send('GET', $('export').href);
  const file = response?.ok && (await response.blob().catch(() => null));
  if (!file) return showFailure(id, response);
  say('');
  const href = URL.createObjectURL(file);
  Object.assign(document.createElement('a'), { href, download: 'account.json' }).click();
  URL.revokeObjectURL(href);
};

$('erase').onclick = async () => {
  const id = customer;
  if (!confirm('Delete your account and its backups permanently?')) return;
  say('Deleting…');
  const response = await send('DELETE', `/my/account?customer=${id}`);
  if (!response?.ok) return showFailure(id, response);
  for (const key of keysOf(`${id}/`)) localStorage.removeItem(key);
  if (response.status === 204) leave(id, 'Your account and its backups are deleted.');
  else leave(id, 'Your account is closed, but some of its data is not deleted yet.');
};

addEventListener('storage', render);
// The Back button can restore a page that has missed those events.
addEventListener('pageshow', render);
render();
