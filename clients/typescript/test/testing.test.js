import assert from "node:assert/strict";
import { setImmediate as tick } from "node:timers/promises";
import { Client, Conflict, defineTask, Final, Outbox, Retry, Snooze, Worker } from "horolog";
import { FakeClient, runHandler } from "horolog/testing";
import { test } from "./deadline.js";
import { serve, until } from "./support.js";

const mail = defineTask({ app: "shop", queue: "mail", name: "mail.send", delay: "1m", priority: 2 });

test("the fake client records tasks through JSON, and upserts replace them", async () => {
  const client = new FakeClient();
  await mail.enqueue(client, { at: 1 }, { id: "a" });
  await assert.rejects(mail.enqueue(client, { at: 2 }, { id: "a" }), Conflict);
  await mail.upsert(client, { at: new Date(0) }, { id: "a", due_at: 5, priority: undefined });
  const [task, ...others] = await client.enqueued(mail);
  assert.deepEqual(
    [task.payload, task.delay, task.target.priority, others],
    [{ at: new Date(0).toJSON() }, undefined, 2, []],
  );
  await assert.rejects(mail.enqueue(client, [1]), /must be an object/);
});

test("runHandler maps whatever a handler throws", async () => {
  const revoked = Proxy.revocable({}, {});
  revoked.revoke();
  for (const [thrown, outcome] of [
    [revoked.proxy, { status: "failed", error: "the handler threw a value that cannot be read" }],
    [{ code: 7 }, { status: "failed", error: "{ code: 7 }" }],
    [new RangeError("far"), { status: "failed", error: "RangeError: far" }],
    [new Error(`two\n  lines: ${new Error("inner").stack}`), { status: "failed", error: "two lines: Error: inner" }],
    [new Final("never"), { status: "final", error: "never" }],
    [new Retry("soon", Number.NaN), { status: "retry", error: "soon", after: 0 }],
    [new Snooze(1.5), { status: "snoozed", after: 2 }],
  ]) {
    const worker = new Worker(new FakeClient()).handle(mail, () => Promise.reject(thrown));
    assert.deepEqual(await runHandler(worker, mail.submission({})), outcome);
    assert.throws(() => worker.handle(mail, () => {}), /already has a handler/);
  }
});

test("a default max_delay applies only to upserts", () => {
  const index = defineTask({ app: "shop", queue: "index", max_delay: "1m" });
  assert.equal(index.submission({}).max_delay, undefined);
  assert.equal(index.submission({}, { id: "a", replace: "always" }).max_delay, "1m");
  assert.equal(index.submission({}, { max_delay: "2m" }).max_delay, "2m");
});

test("a number that looks like seconds gets one warning, and keeps its meaning", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const client = new FakeClient();
  for (const timeout of [0, 1000, "300ms", 999, 300]) await mail.enqueue(client, { delay: 5 }, { timeout });
  assert.deepEqual(
    warn.mock.calls.map((call) => call.arguments[0]),
    ['horolog: `timeout` is 999, which is read as milliseconds; write "999ms" or "999s"'],
  );
  assert.equal(client.submissions.at(-1)?.target.timeout, 300);
});

test("explicitly undefined options mean the default", () => {
  assert.equal(new Worker(new FakeClient(), { slots: undefined, queues: undefined }).health().slots, 10);
});

test("submitMany submits without a consumer, and can be awaited or iterated later", async () => {
  const client = new FakeClient();
  const tasks = Array.from({ length: 1200 }, (_, n) => mail.submission({}, { id: `${n}` }));
  const results = client.submitMany(tasks);
  await until(() => client.submissions.length === 1200);
  let count = 0;
  for await (const { id } of results) assert.equal(id, `${count++}`);
  assert.deepEqual([count, (await client.submitMany(tasks)).length], [1200, 1200]);
});

test("iterating submitMany reads an endless input one batch at a time", async () => {
  let [read, closed] = [0, false];
  async function* endless() {
    try {
      for (;;) yield mail.submission({ n: read++ });
    } finally {
      closed = true;
    }
  }
  for await (const _ of new FakeClient().submitMany(endless())) {
    await tick();
    break;
  }
  assert.deepEqual([read, closed], [500, true]);
});

test("a failing input rejects submitMany only for its consumer", async () => {
  function* failing() {
    yield mail.submission({});
    throw new Error("no input");
  }
  const results = new FakeClient().submitMany(failing());
  await tick();
  await assert.rejects(results, /no input/);
  await assert.rejects(new FakeClient().submitMany(failing()).next(), /no input/);
});

test("the outbox quotes identifiers and turns a delay into a due time", (t) => {
  t.mock.timers.enable({ apis: ["Date"], now: 0 });
  const outbox = new Outbox({ dialect: "mysql", table: "shop.outbox" });
  for (const delay of ["1h30m", "PT1H30M", 5_400_000]) {
    const { statement, parameters } = outbox.insert(mail.submission({}, { delay }));
    assert.equal(statement, "INSERT INTO `shop`.`outbox` (`payload`) VALUES (?)");
    assert.equal(JSON.parse(parameters[0]).due_at, "1970-01-01T01:30:00.000Z");
  }
  assert.throws(() => new Outbox({ dialect: "sqlite", table: 'a"b' }), /not a valid/);
});

test("invalid times are rejected instead of meaning now", async (t) => {
  const task = { app: "shop", target: { queue: "mail", payload: { score: Number.NaN } } };
  const client = new Client({ servers: [await serve(t, () => assert.fail("nothing may be sent"))] });
  for (const invalid of [{ due_at: new Date("31.12.2027") }, { delay: Number.NaN }, { expires_at: 1 / 0 }]) {
    await assert.rejects(client.submit({ ...task, ...invalid }), TypeError);
    assert.equal((await client.submitMany([{ ...task, ...invalid }]))[0]?.error?.name, "Invalid");
    assert.throws(() => new Outbox({ dialect: "sqlite" }).insert({ ...task, ...invalid }), TypeError);
  }
  await new FakeClient().submit(task);
  assert.throws(() => new Outbox({ dialect: "sqlite" }).insert({ ...task, id: "a@example.org" }), /needs an id/);
});

test("delays of handlers and workers are parsed or rejected", () => {
  assert.deepEqual([new Snooze("1h").after, new Retry("busy", "1m30s").after], [3_600_000, 90_000]);
  for (const invalid of ["soon", Number.NaN, ""]) assert.throws(() => new Snooze(invalid), TypeError);
  assert.throws(() => new Worker(new FakeClient(), { grace: "soon" }), TypeError);
});
