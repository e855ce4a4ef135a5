import assert from "node:assert/strict";
import { Client, Schedules, Unreachable, Worker } from "horolog";
import { test } from "./deadline.js";
import { horolog, sendProblem, serve, textOf, until } from "./support.js";

const TASK = { app: "shop", target: { queue: "mail" } };
const DONE = JSON.stringify({ id: "a", stage: "done" });
const JSON_TYPE = { "content-type": "application/json" };

const node = await horolog();

test("a foreign response has the error class of its status, and a short message", async (t) => {
  let status = 0;
  // The requested delay exceeds the timeout, so each call ends after one try.
  const servers = await serve(t, (_, response) =>
    response.writeHead(status, { "retry-after": "600", location: "/" }).end(`<html>\n${"x".repeat(1000)}`),
  );
  const client = new Client({ servers });
  const classes = {
    Unavailable: [302, 404, 405, 421],
    TooFast: [429],
    Unknown: [200, 408, 409, 412, 422, 500, 503, 522],
    Denied: [401, 403],
    Invalid: [400, 413],
  };
  for (const [name, statuses] of Object.entries(classes)) {
    for (status of statuses) {
      const message = `${servers}/v1/tasks returned ${status}, and the response is not from horolog: <html> ${"x".repeat(113)}`;
      await assert.rejects(client.submit(TASK), { name, message });
    }
  }
});

test("a pause that outlasts the deadline keeps the last error", async (t) => {
  let requests = 0;
  const servers = await serve(t, (_, response) => {
    requests++;
    response.writeHead(429, { "retry-after": "2" }).end();
  });

  // The clock jumps by a minute during the pause, as it does for a process that gets no CPU.
  const now = performance.now.bind(performance);
  let firstReading;
  t.mock.method(performance, "now", () => {
    firstReading ??= now();
    return now() + (now() - firstReading > 1_900 ? 60_000 : 0);
  });

  await assert.rejects(new Client({ servers }).submit(TASK), { name: "TooFast" });
  assert.equal(requests, 1);
});

test("foreign JSON is no answer to any call", async (t) => {
  const servers = await serve(t, (_, response) =>
    response.writeHead(200, { ...JSON_TYPE, "retry-after": "600" }).end('{"status":"ok"}'),
  );
  const client = new Client({ servers });
  for (const call of [
    () => client.cancel("shop", "a"),
    () => client.submitMany([TASK]).then(([{ error }]) => Promise.reject(error)),
    () => client.endpoints.list("shop"),
    () => client.endpoints.pause("shop", "crm"),
    () => client.notificationRules.list(),
    () => client.notificationRules.test("shop", "on-call"),
    () => new Schedules("shop").apply(client),
  ]) {
    await assert.rejects(call, /not from horolog/);
  }
});

test("wait outlives a gateway's rejection and horolog's own 408", async (t) => {
  let requests = 0;
  const servers = await serve(t, (_, response) => {
    if (++requests === 1) response.writeHead(401).end();
    else if (requests === 2) sendProblem(response, 408, "request-timeout");
    else response.writeHead(200, JSON_TYPE).end(DONE);
  });
  assert.equal((await new Client({ servers }).wait("shop", "a")).stage, "done");
});

test("a connection that the peer has closed fails no call", async (t) => {
  const used = new WeakSet();
  const servers = await serve(t, ({ socket }, response) => {
    if (used.has(socket)) socket.destroy();
    else response.writeHead(200, JSON_TYPE).end(DONE);
    used.add(socket);
  });
  const client = new Client({ servers });
  await Promise.all([1, 2, 3].map(() => client.get("shop", "a")));
  await client.change("shop", "a", { delay: "1s" }, { ifMatch: '"1-1"' });
  await client.request("GET", "/v1/tasks/shop/a", { onOutage: () => assert.fail("this is no outage") });
});

test("an invalid address fails at once, without showing a password", async () => {
  const { host } = new URL(node.url);
  for (const servers of [`ftp://${host}`, `https://${host}`, `http://me:secret@${host}`]) {
    await assert.rejects(
      new Client({ servers }).get("shop", "a"),
      (error) => error instanceof Unreachable && !error.message.includes("secret"),
    );
  }
});

test("results and progress are split until a gateway accepts them, with one warning", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  let reports = 0;
  const servers = await serve(t, async (request, response) => {
    const body = (await textOf(request)) || undefined;
    if (body && body.length > 1500) return void response.writeHead(413).end();
    const upstream = await fetch(node.url + request.url, { method: request.method, headers: JSON_TYPE, body });
    reports += body?.match(/"progress"/g)?.length ?? 0;
    response.writeHead(upstream.status, JSON_TYPE).end(await upstream.text());
  });
  const ids = [..."abcde"];
  await node.client.submitMany(ids.map((id) => ({ ...TASK, id })));
  const text = "x".repeat(1000);
  const worker = new Worker(new Client({ servers }), { signals: [] }).on("mail", async (job) => {
    job.report(text);
    await until(() => reports >= ids.length);
    return text;
  });
  const running = worker.run();
  t.after(() => worker.stop());
  for (const id of ids) {
    const task = await node.client.wait("shop", id, { signal: AbortSignal.timeout(60_000) });
    assert.deepEqual([task.result, task.attempt], [text, 1]);
  }
  worker.stop();
  await running;
  assert.equal(warn.mock.callCount(), 1);
});
