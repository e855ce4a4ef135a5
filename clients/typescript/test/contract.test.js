import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { readFile } from "node:fs/promises";
import { setTimeout as pause } from "node:timers/promises";
import { Conflict, express, Final, Invalid, LATER, NotFound, Retry, Schedules, Worker } from "horolog";
import { test } from "./deadline.js";
import { horolog, serve } from "./support.js";

/** The OpenAPI schema name of each model. */
const SCHEMAS = {
  Submission: "Submission",
  Target: "TargetDto",
  Http: "HttpDto",
  RetryPolicy: "RetryDto",
  NextTask: "NextTask",
  Patch: "Patch",
  Task: "Task",
  Group: "Group",
  ScheduleDefinition: "ScheduleDto",
  ScheduleTarget: "ScheduleTarget",
  Endpoint: "Endpoint",
  EndpointSettings: "EndpointSettings",
  EndpointKeySettings: "EndpointKeySettings",
  StatusSettings: "StatusSettings",
  CredentialSettings: "CredentialSettings",
  OAuth2Settings: "OAuth2Settings",
  ClientCertificateSettings: "ClientCertificateSettings",
  NotificationRule: "NotificationRule",
  NotificationRuleSettings: "NotificationRuleSettings",
  Alert: "Alert",
};
/** `version` is sent as `If-Match`, and `etag` is a header. */
const OMITTED = new Set(["ScheduleDto.version", "Endpoint.etag", "NotificationRule.etag"]);

const { client, receiver } = await horolog();

test("models match the OpenAPI schemas", async () => {
  const { body } = await client.request("GET", "/openapi.json");
  const { schemas } = /** @type {any} */ (body).components;
  const files = ["models", "resources", "endpoints", "notifications"];
  const sources = await Promise.all(files.map((file) => readFile(new URL(`../src/${file}.ts`, import.meta.url))));
  const interfaces = sources.join("").matchAll(/^export interface (\w+)\S*(?: extends (\w+)\S*)? {\n(.*?)^}/gms);
  /** @type {Record<string, string[]>} */
  const models = {};
  for (const [, name, base, fields] of interfaces) {
    const own = [...fields.matchAll(/^ {2}(\w+)\??:/gm)].map((field) => field[1]);
    models[name] = [...own, ...(models[base] ?? [])].sort();
  }
  for (const [name, schema] of Object.entries(SCHEMAS)) {
    const parts = [schemas[schema], ...(schemas[schema].allOf ?? [])];
    const fields = parts.flatMap((part) => Object.keys(part.properties ?? {}));
    const compared = (/** @type {string[]} */ of) => of.filter((field) => !OMITTED.has(`${schema}.${field}`)).sort();
    assert.deepEqual(compared(models[name]), compared(fields), name);
  }
});

test("submits, updates, cancels and awaits tasks", async () => {
  const target = { http: { url: receiver, body: { order: 17 } } };
  const due_at = new Date(Date.now() + 3_600_000);
  const task = await client.submit({ app: "shop", id: "order:17", due_at, target });
  assert.deepEqual([task.stage, task.due_at], ["scheduled", due_at]);
  await assert.rejects(
    client.submit({ app: "shop", id: task.id, due_at, target: { http: { url: receiver } } }),
    Conflict,
  );
  const changed = await client.change("shop", task.id, { delay: "2h" }, { ifMatch: task.etag });
  assert.ok(changed.due_at > due_at);
  await assert.rejects(client.change("shop", task.id, { delay: "1ms" }, { ifMatch: task.etag }), Conflict);
  assert.equal((await client.cancel("shop", task.id)).stage, "cancelled");
  const now = await client.submit({ app: "shop", target });
  const done = await client.wait("shop", now.id, { signal: AbortSignal.timeout(60_000) });
  assert.deepEqual([done.stage, done.attempt], ["done", 1]);
  await assert.rejects(client.get("shop", "nobody"), NotFound);
  await assert.rejects(client.submit({ app: "a b", target }), Invalid);
});

test("a bulk submit reports the one rejected task", async () => {
  const tasks = (function* () {
    for (let n = 0; n < 2500; n++) {
      yield { app: n === 1700 ? "" : "bulk", id: `${n}`, delay: "1d", target: { http: { url: receiver } } };
    }
  })();
  const results = [];
  for await (const result of client.submitMany(tasks)) results.push(result);
  assert.deepEqual(
    results.map((result) => result.id),
    Array.from({ length: 2500 }, (_, n) => `${n}`),
  );
  assert.deepEqual(
    results.filter((result) => result.error).map((result) => [result.id, result.error?.name]),
    [["1700", "Invalid"]],
  );
});

test("a signed webhook returns LATER and is completed externally", async (t) => {
  const { body: key } = await client.request("POST", "/v1/apps/signed/keys", { body: {}, repeatable: false });
  const calls = new EventEmitter();
  const url = await serve(
    t,
    express({ secrets: /** @type {any} */ (key).secret }, (call) => {
      calls.emit("call", call);
      return LATER;
    }),
  );
  const called = once(calls, "call");
  const { id } = await client.submit({ app: "signed", target: { http: { url, body: { n: 1 } } } });
  /** @type {import("horolog").Call[]} */
  const [call] = /** @type {any} */ (await called);
  assert.deepEqual([call.app, call.id, call.attempt, call.json()], ["signed", id, 1, { n: 1 }]);
  await client.done(call.app, call.id, { result: "packed", fence: call.fence });
  assert.equal((await client.wait("signed", id)).stage, "done");
});

test("apply creates, updates and removes schedules", async () => {
  const target = { http: { url: receiver } };
  const declare = (/** @type {Record<string, string>} */ crons, owner = "backend") => {
    const schedules = new Schedules(owner);
    for (const [id, cron] of Object.entries(crons)) schedules.every(cron, { id, zone: "Europe/Berlin", target });
    return schedules;
  };
  const changes = async (/** @type {Schedules} */ schedules, dryRun = false) =>
    (await schedules.apply(client, { dryRun })).map(({ id, change }) => `${change} ${id}`);
  const first = declare({ "shop.report": "0 9 * * 1-5", "shop.tidy": "@daily" });
  assert.deepEqual(await changes(first, true), ["create shop.report", "create shop.tidy"]);
  assert.deepEqual(await changes(first), ["create shop.report", "create shop.tidy"]);
  assert.deepEqual(await changes(first), ["none shop.report", "none shop.tidy"]);
  const second = declare({ "shop.report": "0 10 * * 1-5" });
  assert.deepEqual(await changes(second, true), ["change shop.report", "remove shop.tidy"]);
  const [report] = await second.apply(client);
  assert.match(report.next[0], /T10:00:00\+/);
  assert.deepEqual(await changes(second), ["none shop.report"]);
  await assert.rejects(declare({ "shop.report": "@daily" }, "frontend").apply(client), /belongs to backend/);
  assert.deepEqual(await changes(declare({}, "frontend")), []);
  assert.throws(() => second.every("@daily", { id: "shop.report", target }), /declared twice/);
});

test("a worker runs queued and scheduled tasks", async () => {
  /** @type {any[]} */
  const [seen, ticks] = [[], []];
  const schedules = new Schedules("worker");
  schedules.every("@every 1s", { id: "ticks.each-second", queue: "jobs" }, (job) => void ticks.push(job.schedule));
  const worker = new Worker(client, { slots: 5, onError: () => {} }).serve(schedules);
  worker.on("mail", (job) => {
    seen.push([job.id, job.attempt, job.payload, job.progress]);
    if (job.id === "m7" && job.attempt === 1) {
      job.report({ row: 400 });
      throw new Retry("once more", 10);
    }
    if (job.id === "m8") throw new Final("never");
  });
  worker.onInvoke("stock.take", (job, article, count) => `${count + 1n} ${article} for ${job.payload.order}`);
  worker.on("slow", ({ signal }) => once(signal, "abort"));
  const running = worker.run();

  const tasks = Array.from({ length: 20 }, (_, n) => ({ id: `m${n}`, target: { queue: "mail", payload: { n } } }));
  const invoke = "stock.take('nails', 9007199254740993L)";
  const invoked = { id: "i", target: { queue: "jobs", invoke, params: { order: 17 } } };
  const slow = { id: "s", target: { queue: "slow" } };
  for await (const { error } of client.submitMany(
    [...tasks, invoked, slow].map((task) => ({ app: "work", ...task })),
  )) {
    assert.equal(error, undefined);
  }
  const signal = AbortSignal.timeout(60_000);
  for (const { id } of [...tasks, invoked]) {
    assert.equal((await client.wait("work", id, { signal })).stage, id === "m8" ? "dead" : "done", id);
  }
  assert.equal(seen.length, 21);
  assert.deepEqual(seen.find((/** @type {any} */ [id, attempt]) => id === "m7" && attempt === 2)?.slice(2), [
    { n: 7 },
    { row: 400 },
  ]);
  const { body } = await client.request("GET", "/v1/tasks/work/i/attempts");
  assert.equal(/** @type {any} */ (body).attempts[0].answer, "9007199254740994 nails for 17");

  await schedules.apply(client);
  while (ticks.length < 2) await pause(50, undefined, { signal });
  assert.equal(ticks[0], "ticks.each-second");
  await new Schedules("worker").apply(client);

  // Completing the task externally aborts its handler.
  while ((await client.get("work", "s")).stage !== "running") await pause(50, undefined, { signal });
  await client.done("work", "s");
  worker.stop();
  await running;
  const { body: queue } = await client.request("GET", "/v1/queues/slow");
  assert.equal(/** @type {any} */ (queue).leased, 0);
});

test("an unencodable task fails alone, and the input array can be reused", async () => {
  const tasks = [1, Number.NaN, 3].map((delay) => ({ app: "unencodable", delay, target: { queue: "unencodable" } }));
  const results = client.submitMany(tasks);
  tasks.length = 0;
  assert.deepEqual(
    (await results).map(({ error }) => error?.name),
    [undefined, "Invalid", undefined],
  );
});
