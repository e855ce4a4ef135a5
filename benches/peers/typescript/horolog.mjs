import { Client, Worker } from "horolog";

const SLOTS = 1000;
const client = new Client();

/** @type {import("./main.mjs").Product} */
export const product = {
  description: `horolog's TypeScript client: ${SLOTS} slots`,
  submit: (payload, dueMs) =>
    client.submit({ app: "bench", due_at: dueMs || undefined, target: { queue: "bench", payload } }),
  work(handle) {
    const worker = new Worker(client, { slots: SLOTS, signals: [] });
    worker.on("bench", (job) => handle(job.payload));
    const running = worker.run();
    return () => {
      worker.stop();
      return running;
    };
  },
};
