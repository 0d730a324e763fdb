/** The customer's page. Wrangler bundles this file into public/page.js. */
import { connect } from 'quorate/client';

const [signUp, account, owner, balance, pay, erase, message] = [
  'sign-up',
  'account',
  'owner',
  'balance',
  'pay',
  'erase',
  'message',
].map((id) => document.getElementById(id));
let live;

/** Returns true on success, false on a refusal, and null if the outcome is unknown. */
async function send(method, path, body, headers) {
  const response = await fetch(path, { method, headers, body: JSON.stringify(body) }).catch(
    () => null,
  );
  message.textContent = response?.ok
    ? ''
    : ((await response?.text()) ?? 'No connection. Try again.');
  return response && response.status < 500 ? response.ok : null;
}

function show(isSignedIn) {
  [signUp.hidden, account.hidden] = [isSignedIn, !isSignedIn];
  if (!isSignedIn) live?.close();
}

function onError(error) {
  if (error.status === 401 || error.code === 'tenant-not-found') show(false);
  else message.textContent = error.message;
}

function onEvent({ type, state, error }) {
  if (type !== 'config') return;
  if (state === 'live') message.textContent = '';
  // A watch also ends at a restore, so only the status of the next load counts.
  else if (error?.status && !error.retryable) onError(error);
}

/** A live configuration reconnects by itself, and loads again after a restore. */
async function follow() {
  live?.close();
  live = await connect('/my/store', { onEvent }).config('account/');
  const render = () => {
    owner.textContent = live.get('profile')?.name;
    balance.textContent = live.get('credits');
  };
  live.on('change', render);
  render();
  show(true);
}

signUp.onsubmit = async (event) => {
  event.preventDefault();
  const { name, invitation } = Object.fromEntries(new FormData(signUp));
  localStorage.accountKey ??= crypto.randomUUID();
  const body = { accountKey: localStorage.accountKey, name };
  if (await send('POST', '/signup', body, { authorization: `Bearer ${invitation}` }))
    await follow().catch(onError);
};

/** The payment keeps its ID until its outcome is known, so neither a retry nor a reload charges twice. */
pay.onsubmit = async (event) => {
  event.preventDefault();
  sessionStorage.paymentId ??= crypto.randomUUID();
  const payment = { id: sessionStorage.paymentId, amount: pay.elements.amount.valueAsNumber };
  if ((await send('POST', '/my/payments', payment)) === null) return;
  sessionStorage.removeItem('paymentId');
  pay.reset();
};

erase.onclick = async () => {
  if (!confirm('Delete your account and its backups permanently?')) return;
  if (!(await send('DELETE', '/my/account'))) return;
  localStorage.removeItem('accountKey');
  show(false);
};

follow().catch(onError);
