import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, Final, Retry, Worker } from "horolog";

import { serve, textOf } from "./support.js";

/** A lease that has six seconds left, of which the client does not trust the last. */
const LEASE = 6000;

/**
 * A server with these tasks, that answers once it has been told `until`; and what it was asked.
 * @param {import("node:test").TestContext} t
 * @param {object[]} tasks
 * @param {(path: string, body: any, socket: import("node:net").Socket) => object | undefined} [answer]
 */
async function queue(t, tasks, answer = () => undefined) {
  /** @type {{ path: string, body: any }[]} */
  const asked = [];
  const waiting = [...tasks];
  const url = await serve(t, async (request, response) => {
    const path = `${request.method} ${request.url}`;
    const body = JSON.parse((await textOf(request)) || "{}");
    asked.push({ path, body });
    const until = new Date(Date.now() + LEASE).toISOString();
    const ended = (body.settle ?? body.leases ?? []).map((/** @type {any} */ { lease }) => ({
      lease,
      until,
      stage: "x",
    }));
    let given = answer(path, body, request.socket);
    if (path === "POST /v1/leases") {
      const tasks = waiting.splice(0, body.max).map((task, n) => ({
        ...{ lease: `${asked.length}.${n}`, app: "shop", id: "a", queue: "mail", attempt: 1, fence: "1", until },
        ...{ due_at: until, payload: {}, progress: null },
        ...task,
      }));
      if (!tasks.length) await sleep(Math.min(body.wait, 50));
      given ??= { settled: ended, tasks };
    }
    response.setHeader("content-type", "application/json").end(JSON.stringify(given ?? { leases: ended }));
  });
  /** @type {(Error & { job?: string })[]} */
  const errors = [];
  const onError = (/** @type {any} */ error, /** @type {any} */ job) =>
    errors.push(Object.assign(error, { job: job?.id }));
  const worker = new Worker(new Client({ servers: url }), { slots: 2, grace: 3000, onError });
  const settled = () =>
    asked.flatMap(({ path, body }) => (path.endsWith("extend") ? [] : (body.settle ?? body.leases ?? [])));
  return { worker, asked, errors, settled };
}

test("each task ends as its handler says, and is settled once", async (t) => {
  const invoke = {
    name: "stock.take",
    arguments: [
      { type: "text", value: "nails" },
      { type: "long", value: "3" },
    ],
  };
  const { worker, settled, asked, errors } = await queue(t, [
    { lease: "done", payload: { n: 1 } },
    { lease: "large", payload: { n: 2 } },
    { lease: "circular", payload: { n: 6 } },
    { lease: "failed", payload: { n: 3 } },
    { lease: "final", payload: { n: 4 } },
    { lease: "retry", payload: { n: 5 } },
    { lease: "invoke", invoke },
    { lease: "nobody", invoke: { ...invoke, name: "other.take" } },
  ]);
  worker.onInvoke("stock.take", (_, article, count) => `${count} ${article} ${typeof count}`);
  worker.on("mail", async (job) => {
    const { n } = job.payload;
    // Cut in the middle of a letter.
    if (n === 2) return `x${"😀".repeat(5000)}`;
    if (n === 6) return Object.assign(job, { job });
    if (n === 3) {
      assert.throws(() => job.report("x".repeat(5000)), /at most 4096/);
      job.report(17);
      throw new Error("no");
    }
    if (n === 4) throw new Final("never");
    if (n === 5) throw new Retry("later", 1500);
    return { n };
  });
  const running = worker.run();
  while (settled().length < 8) await sleep(5);
  worker.stop();
  await running;
  assert.deepEqual(
    settled().sort((a, b) => a.lease.localeCompare(b.lease)),
    [
      { lease: "circular", result: "[object Object]" },
      { lease: "done", result: '{"n":1}' },
      { lease: "failed", ok: false, error: "no", progress: 17 },
      { lease: "final", ok: false, error: "never", final: true },
      { lease: "invoke", result: "3 nails bigint" },
      { lease: "large", result: `x${"😀".repeat(511)}\ufffd` },
      { lease: "nobody", ok: false, error: "this worker has no method other.take" },
      { lease: "retry", ok: false, error: "later", retry_after: 1500 },
    ],
  );
  assert.equal(errors.length, 4);
  // A poll that was in flight when the worker stopped may arrive after the DELETE.
  const withoutPolls = asked.filter(({ path, body }) => path !== "POST /v1/leases" || body.settle?.length);
  assert.equal(withoutPolls.at(-1)?.path, `DELETE /v1/workers/${worker.id}`);
});

test("a lease is extended at a third, with progress, until it is lost", async (t) => {
  let extended = 0;
  const { worker, asked, settled, errors } = await queue(t, [{ lease: "a", id: "long" }], (path, { leases }) => {
    if (!path.endsWith("extend") || ++extended < 3) return undefined;
    return { leases: leases.map((/** @type {any} */ { lease }) => ({ lease, lost: "it was cancelled" })) };
  });
  const began = performance.now();
  /** @type {Promise<string>} */
  const reason = new Promise((resolve) => {
    worker.on("mail", async (job) => {
      job.report({ row: 400 });
      await once(job.signal, "abort");
      resolve(job.signal.reason.message);
      throw new Error("stopped");
    });
  });
  const running = worker.run();
  assert.equal(await reason, "it was cancelled");
  worker.stop();
  await running;
  assert.ok(performance.now() - began < 2 * LEASE);
  const extensions = asked.filter(({ path }) => path.endsWith("extend")).map(({ body }) => body.leases);
  assert.deepEqual(extensions, [[{ lease: "a", progress: { row: 400 } }], [{ lease: "a" }], [{ lease: "a" }]]);
  assert.deepEqual([settled(), errors], [[], []]);
});

test("a lost answer is asked for again, as the same request", async (t) => {
  let fetches = 0;
  const { worker, asked, settled } = await queue(t, [{ lease: "a" }, { lease: "b" }], (path, _, socket) => {
    if (path === "POST /v1/leases" && ++fetches === 1) socket.destroy();
    return undefined;
  });
  worker.on("mail", () => {});
  const running = worker.run();
  while (fetches < 3) await sleep(5);
  worker.stop();
  await running;
  const ids = asked.filter(({ path }) => path === "POST /v1/leases").map(({ body }) => body.request);
  assert.equal(ids[0], ids[1]);
  assert.notEqual(ids[1], ids[2]);
  assert.equal(settled().length, 0);
});

test("a worker that stops gives back what takes too long", async (t) => {
  const { worker, settled, errors } = await queue(t, [{ lease: "quick" }, { lease: "slow", payload: { slow: true } }]);
  let begun = 0;
  worker.on("mail", async ({ payload, signal }) => {
    begun++;
    await sleep(payload.slow ? 60_000 : 100, undefined, { signal });
  });
  const running = worker.run();
  while (begun < 2) await sleep(5);
  process.emit("SIGTERM");
  await running;
  assert.deepEqual(settled(), [{ lease: "quick" }, { lease: "slow", release: true }]);
  assert.deepEqual(errors, []);
  assert.equal(process.listenerCount("SIGTERM"), 0);
});

test("a worker that is refused says so", async (t) => {
  const url = await serve(t, (_, response) => response.writeHead(401).end());
  const worker = new Worker(new Client({ servers: url }), { onError: () => {} }).on("mail", () => {});
  await assert.rejects(worker.run(), { name: "Denied" });
  await assert.rejects(new Worker(new Client()).run(), /has no queue/);
});
