/** Creating and editing in the console, over HTTPS behind nginx under a path prefix. */

import assert from "node:assert/strict";
import { after, before } from "node:test";
import type { Page } from "playwright-core";
import { navigate, signIn, submitToken, withPage } from "./browser.js";
import { Cluster, Receiver, TOKEN, until } from "./cluster.js";
import { Certificate, Proxy } from "./proxy.js";
import { test } from "./deadline.js";

let cluster: Cluster;
let receiver: Receiver;
let chat: Receiver;
let proxy: Proxy;

before(async () => {
  [cluster, receiver, chat] = await Promise.all([Cluster.start(1), Receiver.start(), Receiver.start()]);
  proxy = await Proxy.start(cluster.url);
});

after(async () => {
  await Promise.all([cluster.stop(), receiver.stop(), chat.stop(), proxy.stop()]);
});

/** Runs `run` signed in through the proxy. Fails on a JavaScript error or a request that leaves the prefix. */
async function behindProxy(run: (page: Page) => Promise<void>): Promise<void> {
  const errors: string[] = [];
  await withPage(proxy, {}, async (page) => {
    page.on("pageerror", (error) => errors.push(error.message));
    page.on("request", (request) => request.url().startsWith(proxy.url) || errors.push(request.url()));
    await signIn(page, proxy.url);
    await run(page);
  });
  assert.deepEqual(errors, []);
}

const field = (page: Page, label: string) => page.getByRole("main").getByLabel(label, { exact: true });
const press = (page: Page, name: string) => page.getByRole("button", { name, exact: true }).click();
const follow = (page: Page, name: string) => page.getByRole("main").getByRole("link", { name, exact: true }).click();

/** Waits for the `count`th chat message, and returns its lines. */
async function chatMessage(count: number): Promise<string[]> {
  await until("a notification", () => Promise.resolve(chat.bodies.length >= count));
  return (JSON.parse(chat.bodies[count - 1] ?? "") as { text: string }).text.split("\n");
}

test("creates a schedule, is notified that it fails, corrects its URL, retries and is notified again", async () => {
  const description = "每晚结算订单";
  await behindProxy(async (page) => {
    await navigate(page, "Notifications");
    await follow(page, "New rule");
    await field(page, "Application").fill("shop");
    await field(page, "Name").fill("on-call");
    await field(page, "Failures in a row").fill("1");
    await field(page, "URL").fill(chat.at("/chat"));
    await field(page, "Body template").fill('{"text": "{{txt}}"}');
    await press(page, "Create");
    await page.locator("[name=body][aria-invalid]:focus").fill('{"text": "{{text|html}}"}');
    await press(page, "Create");
    await page.getByRole("row").filter({ hasText: "on-call" }).waitFor();

    await navigate(page, "Schedules");
    await follow(page, "New schedule");
    await field(page, "Id").fill("shop.settle");
    await field(page, "Description").fill(description);
    assert.equal(await field(page, "Interval").isVisible(), false);
    await field(page, "Cron expressions").fill("30 2 1 1 *");
    await field(page, "Time zone").fill("Asia/Shanghai");
    await page.getByText("-01-01 02:30:00+08:00").first().waitFor();
    await field(page, "URL").fill("shop/settle");
    await page.getByText("Headers, body and parameters").click();
    await field(page, "Headers").fill("Authorization: Bearer s3cret");
    await page.getByText("Retries", { exact: true }).click();
    await field(page, "Attempts").fill("1");
    await press(page, "Create");

    await page.locator("[name='target.http.url'][aria-invalid]:focus").waitFor();
    assert.equal(await field(page, "Description").inputValue(), description);
    await field(page, "URL").fill(receiver.at("/404/settle"));
    await press(page, "Create");
    await page.getByRole("heading", { name: "shop.settle" }).waitFor();
    await page.getByText(description).first().waitFor();

    await press(page, "Run now");
    const failedRun = page.getByRole("row").filter({ hasText: "dead" });
    await failedRun.waitFor();
    await follow(page, "Edit");
    await field(page, "URL").fill(receiver.at("/settle"));
    await press(page, "Save");
    await page.getByText(receiver.at("/settle"), { exact: true }).waitFor();

    const alert = await chatMessage(1);
    await page.goto(alert.pop() ?? "");
    assert.deepEqual(alert, [
      "[horolog] FIRING: Schedule shop.settle failed",
      description,
      "Last error: HTTP 404",
      "Response: &lt;b&gt;no&lt;/b&gt; such order",
      `URL: ${receiver.at("/404/settle")}`,
    ]);
    await follow(page, "Correct and retry");
    await field(page, "URL").fill(receiver.at("/settle"));
    await press(page, "Save and retry");
    await page.locator(".facts").getByText("done").waitFor();
    assert.equal((await chatMessage(2))[0], "[horolog] RECOVERED: Schedule shop.settle succeeded again");

    await navigate(page, "Schedules");
    await follow(page, "shop.settle");
    await press(page, "Run now");
    await until("the second run", () => Promise.resolve(receiver.requests.length === 3));
    assert.deepEqual(receiver.requests, ["/404/settle", "/settle", "/settle"]);
    assert.deepEqual(receiver.authorizations, Array(3).fill("Bearer s3cret"), "edits keep the masked secret");

    await navigate(page, "Events");
    await page.getByRole("link", { name: "shop.settle", exact: true }).first().click();
    await page.getByRole("heading", { name: "shop.settle" }).waitFor();

    await navigate(page, "Notifications");
    await press(page, "Send test");
    await page.getByRole("heading", { name: "shop/notification-on-call" }).waitFor();
    assert.match((await chatMessage(3))[0] ?? "", /TEST/, "nothing else was sent");
  });
});

test("creates queue tasks, selects rows, and survives a lost session and a concurrent edit", async () => {
  await behindProxy(async (page) => {
    for (const id of ["a", "b", "c"]) {
      await navigate(page, "Tasks");
      await follow(page, "New task");
      await field(page, "Application").fill("mail");
      await field(page, "Id").fill(id);
      await field(page, "Type").selectOption("queue");
      assert.equal(await field(page, "URL").isVisible(), false);
      await field(page, "Queue").fill("letters");
      await press(page, "Create");
      await page.getByRole("heading", { name: `mail/${id}` }).waitFor();
    }
    await navigate(page, "Queues");
    await follow(page, "Edit");
    await field(page, "Rate").fill("5/s");
    await cluster.request("PUT", "/v1/queues/letters", { concurrency: 3 });
    await press(page, "Save");
    await page.getByText("changed while you were editing").waitFor();
    await press(page, "Save");
    await page.getByText("3 concurrent, 5/s").waitFor();

    await page.context().clearCookies();
    await press(page, "Pause");
    await submitToken(page, TOKEN);
    await follow(page, "letters");
    await page.getByLabel("Select all on this page").check();
    await page.getByLabel("Select mail/b").uncheck();
    await press(page, "Cancel selected…");
    await page.getByText("mail/a, mail/c").waitFor();
    await press(page, "Confirm");
    await page.getByText("2 changed.").waitFor();
    assert.notEqual((await cluster.request("GET", "/v1/tasks/mail/b"))["stage"], "cancelled");
  });
});

test("uploads a table of business days, is asked what its column means, and imports it after a preview", async () => {
  const rows = ["2077-05-06,zu,Himmelfahrt", "2077-05-07,auf,", "2077-05-10,auf,", "2077-05-11,auf,", "2077-05-17,zu,Pfingsten <b>"];
  await behindProxy(async (page) => {
    await navigate(page, "Calendars");
    await follow(page, "Import holidays");
    await field(page, "Calendar").fill("bank");
    await field(page, "File").setInputFiles({ name: "days.csv", mimeType: "text/csv", buffer: Buffer.from(["date,laden,name", ...rows].join("\n")) });
    await press(page, "Preview");
    await page.getByRole("alert").getByText("--kind-column").waitFor();
    await field(page, "Column with the kind of day").fill("laden");
    await field(page, "Kinds that are days off").fill("zu");
    await press(page, "Preview");
    await page.getByRole("row").filter({ hasText: "Pfingsten <b>" }).getByText("day off").waitFor();
    await assert.rejects(cluster.request("GET", "/v1/calendars/bank"), /404/);
    await press(page, "Import");
    await page.getByRole("heading", { name: "bank" }).waitFor();
    await page.goto(`${page.url()}?month=2077-05`);
    await page.getByRole("cell", { name: "17 Pfingsten <b>" }).waitFor();
    assert.deepEqual((await cluster.request("GET", "/v1/calendars/bank"))["dates"], ["2077-05-06", "2077-05-17"]);
  });
});

test("signs in over the node's own HTTP/2", async () => {
  const certificate = new Certificate();
  const node = await Cluster.startWithTls(certificate);
  try {
    await withPage(node, {}, async (page) => {
      await signIn(page, "/");
      const protocol = await page.evaluate(() => (performance.getEntriesByType("navigation")[0] as PerformanceNavigationTiming).nextHopProtocol);
      assert.equal(protocol, "h2");
      await page.getByRole("heading", { name: "Overview" }).waitFor();
    });
  } finally {
    await node.stop();
    certificate.remove();
  }
});
