// The benchmark's workloads on BullMQ; see ../README.md.

import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const connection = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };
const queue = new Queue("bench", { connection });
const payload = { text: "x".repeat(189) };

/** @type {(values: number[], share: number) => number} */
const percentile = (values, share) => values.sort((a, b) => a - b)[Math.floor(values.length * share)];

/** @type {(count: number, work: () => Promise<unknown>) => Promise<object>} */
async function measure(count, work) {
  const start = performance.now();
  const cpu = process.cpuUsage();
  await work();
  const { user, system } = process.cpuUsage(cpu);
  return { per_second: (count * 1000) / (performance.now() - start), cpu_us: (user + system) / count };
}

/** @type {Record<string, (level: number, count: number) => Promise<object>>} */
const workloads = {
  async submit(callers, count) {
    const run = (remaining, latencies) => {
      const caller = async () => {
        while (remaining-- > 0) {
          const start = performance.now();
          await queue.add("task", payload, { delay: 3_600_000 });
          latencies.push((performance.now() - start) * 1000);
        }
      };
      return Promise.all(Array.from({ length: callers }, caller));
    };
    await run(count / 3, []);
    const latencies = [];
    return { ...(await measure(count, () => run(count, latencies))), p50_us: percentile(latencies, 0.5) };
  },

  async drain(concurrency, count) {
    for (let added = 0; added < count; added += 500) {
      await queue.addBulk(Array(Math.min(500, count - added)).fill({ name: "task", data: payload }));
    }
    let handled = 0;
    const work = (done) => new Worker("bench", async () => void (++handled === count && done()), { connection, concurrency });
    return measure(count, () => new Promise(work));
  },

  async lateness(rate, count) {
    const latenesses = [];
    const handle = async ({ data }) => void (data.n >= rate && latenesses.push(Date.now() - data.due));
    await new Worker("bench", handle, { connection, concurrency: 100 }).waitUntilReady();
    const start = Date.now();
    for (let n = 0; n < count; n++) {
      const wait = start + (n * 1000) / rate - Date.now();
      if (wait > 0) await sleep(wait);
      const timestamp = Date.now();
      void queue.add("task", { ...payload, n, due: timestamp + 1000 }, { timestamp, delay: 1000 });
    }
    while (latenesses.length < count - rate) await sleep(50);
    return { p50_ms: percentile(latenesses, 0.5), p99_ms: percentile(latenesses, 0.99) };
  },
};

const [mode, level, count] = process.argv.slice(2);
console.log(JSON.stringify(await workloads[mode](Number(level), Number(count))));
process.exit(0);
