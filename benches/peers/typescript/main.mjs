/** Drives the product that the argument names. ../README.md lists the commands. */

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const CALLERS = 64;

/**
 * @typedef {object} Product
 * @property {string} description
 * @property {(payload: object, dueMs: number) => Promise<unknown>} submit Without a due time, `dueMs` is 0.
 * @property {(handle: (payload: { n: number }) => void) => () => Promise<unknown>} work Returns what stops the worker.
 */

/** @type {Product} */
const product = (await import(`./${process.argv[2]}.mjs`)).product;
/** @type {number[][]} */
const runs = [];
/** @type {() => Promise<unknown>} */
let stopWorker;

const nowMicros = () => Math.round((performance.timeOrigin + performance.now()) * 1000);
const randomWord = () => ((Math.random() * 2 ** 32) >>> 0).toString(16).padStart(8, "0");
const randomId = () => randomWord() + randomWord() + randomWord() + randomWord();

function payloadOf(/** @type {number} */ n) {
  const note = "order.payment_timeout: remind the customer, then release all reserved items into the stock";
  return { n, order: randomId(), customer: randomId(), note };
}

async function submit(/** @type {number[]} */ [first, count, startMs, untilMs, intervalMs, delayMs]) {
  let taken = 0;
  const caller = async () => {
    while (taken < count && Date.now() < untilMs) {
      const index = taken++;
      const sendMs = intervalMs ? startMs + index * intervalMs : Date.now();
      if (intervalMs) await sleep(Math.max(0, sendMs - Date.now()));
      await product.submit(payloadOf(first + index), delayMs && sendMs + delayMs);
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
  return taken;
}

/** @type {Record<string, (numbers: number[]) => unknown>} */
const commands = {
  submit,
  start() {
    stopWorker = product.work(({ n }) => void runs.push([n, nowMicros()]));
  },
  stop: () => stopWorker().then(() => null),
  count: () => runs.length,
  runs: () => runs.splice(0),
};

console.log(`${product.description}; Node.js ${process.versions.node}`);
for await (const line of createInterface(process.stdin)) {
  const [name, ...numbers] = line.split(" ");
  console.log(JSON.stringify((await commands[name](numbers.map(Number))) ?? null));
}
process.exit();
