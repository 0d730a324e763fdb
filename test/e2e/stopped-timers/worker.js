// A bug in workerd, without any of Quorate's code: a call that is canceled in the tick in which it is made
// stops all timers of a Durable Object that has one pending. Seen in versions from 1.20261208.1 to 1.20270101.1.
//
//   npx workerd test test/e2e/stopped-timers/config.capnp
//
// Both tests should pass, but `canceledCall` fails. While a timer is pending, the object's last request waits in
// IncomingRequest::drain. The canceled request drains too, which throws "onEmpty() can only be called once at a time".
// The object is left without a request, so the timer fails when it is due, and blocks all later ones.

export class Timers {
  fired = 0;

  fetch({ method }) {
    if (method === 'POST') setTimeout(() => this.fired++, 100);
    return Response.json(this.fired);
  }
}

async function expectTwoTimers({ TIMERS }, cancels) {
  const call = async (init) =>
    (await TIMERS.getByName(String(cancels)).fetch('http://timers/', init)).json();
  await call({ method: 'POST' });
  const controller = new AbortController();
  call({ signal: controller.signal }).catch(() => {});
  if (cancels) controller.abort();
  await scheduler.wait(500);
  await call({ method: 'POST' });
  await scheduler.wait(500);
  const fired = await call();
  if (fired !== 2) throw new Error(`${fired} of 2 timers fired`);
}

export const completedCall = { test: (_, env) => expectTwoTimers(env, false) };
export const canceledCall = { test: (_, env) => expectTwoTimers(env, true) };
