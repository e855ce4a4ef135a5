import { createRequire } from "node:module";
import { Queue, Worker } from "bullmq";

/** A worker fetches one job at a time, and each fetch waits for a sync. */
const WORKERS = 4;
const CONCURRENCY = 100;

/** `enableAutoPipelining` saves no CPU time here, and makes the client and Redis take turns. */
const connection = { host: "127.0.0.1", port: Number(process.env.REDIS_PORT) };
const queue = new Queue("bench", { connection });
const versionOf = (name) => createRequire(import.meta.url)(`./node_modules/${name}/package.json`).version;

/** @type {import("./main.mjs").Product} */
export const product = {
  description:
    `BullMQ ${versionOf("bullmq")}, ioredis ${versionOf("ioredis")}: ` +
    `${WORKERS} workers with concurrency ${CONCURRENCY}, removeOnComplete`,
  submit(payload, dueMs) {
    const timestamp = Date.now();
    return queue.add("task", payload, { timestamp, delay: Math.max(0, dueMs - timestamp), removeOnComplete: true });
  },
  work(handle) {
    const start = () => new Worker("bench", async (job) => handle(job.data), { connection, concurrency: CONCURRENCY });
    const workers = Array.from({ length: WORKERS }, start);
    return () => Promise.all(workers.map((worker) => worker.close()));
  },
};
