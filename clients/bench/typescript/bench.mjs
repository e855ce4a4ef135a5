/** Measures the TypeScript client: `submit CALLERS COUNT`, `drain SLOTS COUNT` or `lateness RATE COUNT`. */

import { setTimeout as sleep } from "node:timers/promises";
import { Client, Worker } from "horolog";

const PAYLOAD_BYTES = 200;
const LATENESS_SLOTS = 100;
/** How long after its submit a task of `lateness` is due, in milliseconds. */
const LEAD_TIME = 1000;
/** A run that takes longer has hung. */
const RUN_TIMEOUT = 600_000;

const [mode, ...numbers] = process.argv.slice(2);
const app = "bench";
const queue = `${mode}-${process.pid}`;
const client = new Client();

/** Returns a target whose payload has `PAYLOAD_BYTES` of JSON. */
function targetOf(due = Date.now()) {
  return { queue, payload: { due, text: "x".repeat(PAYLOAD_BYTES - JSON.stringify({ due, text: "" }).length) } };
}

/** @type {(values: number[], share: number) => number} */
const percentile = (values, share) => values.sort((a, b) => a - b)[Math.floor((values.length - 1) * share)];

/** Returns a function that gives the rate and the CPU time per task since this call. */
function startMeasuring(/** @type {number} */ count) {
  const start = performance.now();
  const cpu = process.cpuUsage();
  return () => {
    const { user, system } = process.cpuUsage(cpu);
    return { per_second: (count * 1000) / (performance.now() - start), cpu_us: (user + system) / count };
  };
}

/** @type {(callers: number, count: number) => Promise<object>} */
async function submit(callers, count) {
  const target = targetOf();
  const submitAll = async (/** @type {number} */ remaining) => {
    /** @type {number[]} */
    const latencies = [];
    const caller = async () => {
      while (remaining-- > 0) {
        const start = performance.now();
        await client.submit({ app, delay: "1h", target });
        latencies.push((performance.now() - start) * 1000);
      }
    };
    await Promise.all(Array.from({ length: callers }, caller));
    return latencies;
  };
  await submitAll(Math.floor(count / 3));
  const measure = startMeasuring(count);
  const latencies = await submitAll(count);
  return { ...measure(), p50_us: percentile(latencies, 0.5) };
}

/**
 * Runs a worker until it has handled and reported `count` tasks.
 * @type {(slots: number, count: number, handler: import("horolog").JobHandler) => Promise<void>}
 */
function work(slots, count, handler) {
  const worker = new Worker(client, { slots, signals: [] });
  worker.on(queue, (job) => {
    handler(job);
    if (--count === 0) worker.stop();
  });
  return worker.run();
}

/** @type {(slots: number, count: number) => Promise<object>} */
async function drain(slots, count) {
  const target = targetOf();
  for await (const { error } of client.submitMany(Array.from({ length: count }, () => ({ app, target })))) {
    if (error) throw error;
  }
  const measure = startMeasuring(count);
  await work(slots, count, () => {});
  return measure();
}

/** @type {(rate: number, count: number) => Promise<object>} */
async function lateness(rate, count) {
  /** @type {number[]} */
  const samples = [];
  const start = Date.now();
  const working = work(LATENESS_SLOTS, count, ({ payload: { due } }) => {
    if (due >= start + LEAD_TIME + 1000) samples.push(performance.timeOrigin + performance.now() - due);
  });
  const submits = [];
  for (let n = 0; n < count; n++) {
    const early = start + (n * 1000) / rate - Date.now();
    if (early > 0) await sleep(early);
    const due = Date.now() + LEAD_TIME;
    submits.push(client.submit({ app, due_at: due, target: targetOf(due) }).then(() => {}));
  }
  await Promise.all([working, ...submits]);
  return { p50_ms: percentile(samples, 0.5), p99_ms: percentile(samples, 0.99) };
}

const run = new Map(Object.entries({ submit, drain, lateness })).get(mode);
if (!run || numbers.length !== 2 || !numbers.every((number) => /^[1-9]\d*$/.test(number))) {
  console.error("usage: submit CALLERS COUNT | drain SLOTS COUNT | lateness RATE COUNT");
  process.exit(2);
}
setTimeout(() => {
  throw new Error("the benchmark timed out");
}, RUN_TIMEOUT).unref();
const result = await run(Number(numbers[0]), Number(numbers[1]));
console.log(JSON.stringify(result, (_, value) => (typeof value === "number" ? Number(value.toFixed(1)) : value)));
