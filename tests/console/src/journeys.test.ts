/** End-to-end tests of the main user journeys in the console. */

import assert from "node:assert/strict";
import { after, before } from "node:test";
import type { Page } from "playwright-core";
import { navigate, signIn, submitToken, withPage } from "./browser.js";
import { Cluster, Receiver, until } from "./cluster.js";
import { test } from "./deadline.js";

let cluster: Cluster;
let receiver: Receiver;

before(async () => {
  [cluster, receiver] = await Promise.all([Cluster.start(3), Receiver.start()]);
});

after(async () => {
  await Promise.all([cluster.stop(), receiver.stop()]);
});

/** Runs `run` as a signed-in user. Fails on any Content Security Policy violation or JavaScript error. */
async function withSignedInPage(run: (page: Page) => Promise<void>, token?: string): Promise<void> {
  const errors: string[] = [];
  await withPage(cluster, {}, async (page) => {
    page.on("pageerror", (error) => errors.push(error.message));
    page.on("console", (message) => {
      if (message.type() === "error" && !message.text().includes("status of")) errors.push(message.text());
    });
    await signIn(page, "/ui", token);
    await run(page);
  });
  assert.deepEqual(errors, []);
}

/** Accepts the confirmation prompt whose text matches `about`. */
async function confirm(page: Page, about: RegExp): Promise<void> {
  await page.getByText(about).waitFor();
  await page.getByRole("button", { name: "Confirm" }).click();
}

const http = (url: string) => ({ http: { url, method: "POST" } });

test("sign-in redirects to the requested page and hides the session from scripts", async () => {
  await withPage(cluster, {}, async (page) => {
    await page.goto("/ui/cluster");
    await page.getByLabel("Token").fill("a guess");
    await page.getByRole("button", { name: "Sign in" }).click();
    await page.getByRole("alert").waitFor();
    await submitToken(page, "0perator");
    await page.getByRole("heading", { name: "Cluster" }).waitFor();
    assert.equal(await page.evaluate(() => document.cookie), "");
    const [cookie] = await page.context().cookies();
    assert.ok(cookie?.httpOnly && cookie.sameSite === "Strict");
    assert.ok(!Buffer.from(cookie.value, "base64url").includes("0perator"));
    await page.getByRole("button", { name: "Sign out" }).click();
    await page.goto("/ui");
    await page.getByLabel("Token").waitFor();
  });
});

test("the overview lists a late task and the task page explains the delay", async () => {
  await cluster.request("POST", "/v1/apps/store/pause", { reason: "the scanners are being replaced" });
  await cluster.request("POST", "/v1/tasks", { app: "store", id: "pick-1", target: http(receiver.at("/pick")) });
  await withSignedInPage(async (page) => {
    // The task becomes late while the page is open, so auto-refresh must show it.
    await page.getByRole("link", { name: "1 late task in store" }).waitFor();
    await page.getByRole("link", { name: "pick-1" }).click();
    await page.getByText(/paused/).first().waitFor();
    await navigate(page, "Overview");
    await page.getByRole("button", { name: "Resume" }).click();
    await until("the delivery", () => Promise.resolve(receiver.requests.includes("/pick")));
  });
});

test("pauses a schedule with a reason and resumes it", async () => {
  await cluster.request("POST", "/v1/schedules", { id: "ops.beat", every: "1h", target: http(receiver.at("/beat")) });
  await withSignedInPage(async (page) => {
    await navigate(page, "Schedules");
    await page.getByLabel("Find").fill("bea");
    await page.getByRole("button", { name: "Search" }).click();
    await page.getByRole("link", { name: "ops.beat" }).click();
    await page.getByText("More", { exact: true }).click();
    await page.getByRole("link", { name: "Pause…" }).click();
    await page.getByLabel("Reason").fill("too loud");
    await page.getByRole("button", { name: "Pause", exact: true }).click();
    await page.getByText("too loud").first().waitFor();
    const paused = await cluster.request("GET", "/v1/schedules/ops.beat");
    assert.equal(paused["state"], "paused");
    await page.getByRole("button", { name: "Resume" }).click();
    await page.getByRole("button", { name: "Resume" }).waitFor({ state: "detached" });
    assert.equal((await cluster.request("GET", "/v1/schedules/ops.beat"))["state"], "active");
  });
});

test("retries all dead letters in an error group", async () => {
  receiver.set("/invoices", 500);
  const invoice = (n: number) => ({ app: "bill", id: `invoice-${n}`, target: http(receiver.at("/invoices")), retry: { attempts: 1 } });
  await cluster.submit([1, 2, 3].map(invoice));
  await cluster.request("POST", "/v1/tasks", { ...invoice(4), target: http(receiver.at("/404/other")) });
  const dead = async (count: number) => {
    const stats = await cluster.request("GET", "/v1/stats?app=bill");
    return (stats["tasks"] as Record<string, number>)["dead"] === count;
  };
  await until("dead tasks", () => dead(4));
  receiver.set("/invoices", 200);
  await withSignedInPage(async (page) => {
    await navigate(page, "Dead letters");
    const cause = page.getByRole("listitem").filter({ hasText: "/invoices" });
    await cause.getByRole("button", { name: "Retry all" }).click();
    await page.getByText("3 tasks").waitFor();
    assert.ok(await dead(4), "nothing is retried before confirmation");
    await confirm(page, /will run again, unchanged/);
    await page.getByText("3 changed.").waitFor();
    await until("the retried tasks to finish", () => dead(1));
  });
});

test("drains, undrains and adds nodes", async () => {
  const owned = async (node: number) => {
    const { shards } = (await cluster.request("GET", "/v1/cluster")) as { shards: { owned: Record<string, number> } };
    return shards.owned[node] ?? 0;
  };
  const peer = await cluster.startSpareNode(4);
  await withSignedInPage(async (page) => {
    await navigate(page, "Cluster");
    const node = page.getByRole("row").filter({ hasText: "Make leader" }).first();
    const id = parseInt(await node.getByRole("cell").first().innerText());
    await until("the node to own shards", async () => (await owned(id)) > 0);
    await node.getByRole("button", { name: "Drain" }).click();
    await confirm(page, /will move its shards to the other nodes/);
    await page.getByRole("button", { name: "Undrain" }).waitFor();
    // The reason arrives with the node's next health report.
    await until("the page to give the reason", async () => {
      await page.reload();
      return page.getByText(`Node ${String(id)} is drained`).isVisible();
    });
    assert.equal(await owned(id), 0);
    await page.getByRole("button", { name: "Undrain" }).click();
    await until("the node to own shards again", async () => (await owned(id)) > 0);

    await page.getByLabel("Node id", { exact: true }).fill("4");
    await page.locator("form", { has: page.getByRole("button", { name: "Add" }) }).getByLabel("Peer address").fill(peer);
    await page.getByRole("button", { name: "Add" }).click();
    await page.getByRole("row").filter({ hasText: peer }).waitFor();
    await until("the new node to own shards", async () => (await owned(4)) > 0);
  });
});

test("a read-only token sees no write actions", async () => {
  const created = await cluster.request("POST", "/v1/tokens", { name: "eyes", role: "read" });
  await cluster.request("POST", "/v1/tasks", { app: "read", id: "waits", delay: "1h", target: http(receiver.at("/x")) });
  await cluster.request("POST", "/v1/schedules", { id: "read.daily", crons: ["@daily"], target: http(receiver.at("/x")) });
  await withSignedInPage(async (page) => {
    for (const path of ["/ui", "/ui/tasks", "/ui/tasks/read/waits", "/ui/dead", "/ui/schedules", "/ui/schedules/read.daily", "/ui/applications", "/ui/applications/read", "/ui/endpoints", "/ui/notifications", "/ui/bridges", "/ui/cluster"]) {
      await page.goto(path);
      const forms = await page.locator("main form[method=post], main a[href*='/forms/'], main [type=checkbox]").count();
      assert.equal(forms, 0, path);
    }
    assert.equal(await page.getByRole("link", { name: "Tokens" }).count(), 0);
  }, created["token"] as string);
});

test("previews a cron expression as it is typed", async () => {
  await withSignedInPage(async (page) => {
    await page.goto("/ui/schedules/preview");
    await page.getByLabel("Expression").pressSequentially("30 2 * * *");
    // The label of the header control contains these words too.
    await page.getByRole("main").getByLabel("Time zone").fill("Europe/Berlin");
    await page.getByText("does not fire").waitFor();
    await page.getByLabel("Expression").fill("61 * * * *");
    await page.getByRole("alert").waitFor();
  });
});

test("streams events live and shows times in the chosen zone", async () => {
  const year = String(new Date().getFullYear() + 2);
  await withSignedInPage(async (page) => {
    await navigate(page, "Events");
    await page.getByText("Listening").waitFor();
    await cluster.request("POST", "/v1/tasks", { app: "live", id: "now", due_at: `${year}-01-31T23:30:00Z`, target: http(receiver.at("/x")) });
    await page.getByRole("link", { name: "live/now" }).click();
    await page.getByText(`${year}-01-31 23:30:00`).first().waitFor();
    await page.getByLabel("Display time zone").selectOption("mine");
    await page.getByText(`${year}-02-01 00:30:00`).first().waitFor();

    await page.getByRole("link", { name: "Edit" }).click();
    const due = page.getByLabel("Due at", { exact: true });
    assert.equal(await due.inputValue(), `${year}-02-01 00:30:00`, "the form uses the same zone");
    await page.getByLabel("Pick: Due at").fill(`${year}-07-01T09:00`);
    assert.equal(await due.inputValue(), `${year}-07-01 09:00`);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByText(`${year}-07-01 09:00:00`).first().waitFor();
    assert.equal((await cluster.request("GET", "/v1/tasks/live/now"))["due_at"], `${year}-07-01T07:00:00.000Z`);

    const at = `${year}-01-05T01:00:00.000Z`;
    await cluster.request("POST", "/v1/schedules", { id: "live.once", at, zone: "Asia/Shanghai", target: http(receiver.at("/x")) });
    await page.goto("/ui/schedules/live.once");
    const shown = await page.locator(".facts time").innerText();
    await page.getByRole("link", { name: "Edit" }).click();
    await page.getByLabel("Once at", { exact: true }).fill(shown);
    await page.getByRole("button", { name: "Save" }).click();
    await page.getByRole("heading", { name: "Runs", exact: true }).waitFor();
    assert.equal((await cluster.request("GET", "/v1/schedules/live.once"))["next"], at, `${shown} is read as it was meant`);
  });
});
