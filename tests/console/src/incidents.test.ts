/** Incidents as someone on call sees them, behind nginx. */

import assert from "node:assert/strict";
import type { Locator } from "playwright-core";
import { signIn, withPage } from "./browser.js";
import { Cluster, type Json, Receiver, until } from "./cluster.js";
import { Proxy } from "./proxy.js";
import { test } from "./deadline.js";

const CLICKS_MAX = 10;

/** Orders close under `/orders`. The payment provider behind `/charges` declines every card. */
function shop(path: string): [number, string] | undefined {
  if (path.startsWith("/order/")) return [500, `{"error": "no route for POST ${path}"}`];
  return path.startsWith("/charges/") ? [500, `{"error": "card declined by issuer, charge ${path.slice(9)}"}`] : undefined;
}

test("finds why orders are not closing, repairs only those tasks, and sees the alert recover", async () => {
  const [cluster, receiver, chat] = await Promise.all([Cluster.start(1), Receiver.start(shop), Receiver.start()]);
  const proxy = await Proxy.start(cluster.url);
  const count = async (stage: string) => ((await cluster.request("GET", "/v1/stats?app=shop"))["tasks"] as Json)[stage];
  const task = (id: string, path: string) => ({ app: "shop", id, target: { http: { url: receiver.at(path) } }, retry: { attempts: 1 } });
  try {
    await cluster.request("PUT", "/v1/apps/shop/notification-rules/on-call", { url: chat.at("/"), body: { text: "{{text}}" }, failures: 50 });
    await cluster.submit([
      ...Array.from({ length: 500 }, (_, n) => task(`close-${n}`, `/order/${88_000 + n}/close`)),
      ...Array.from({ length: 40 }, (_, n) => task(`charge-${n}`, `/charges/${51_000 + n}`)),
    ]);
    await until("the tasks to die and the alert to fire", async () => (await count("dead")) === 540 && chat.bodies.length > 0);

    await withPage(proxy, {}, async (page) => {
      let clicks = 0;
      const click = async (target: Locator) => {
        clicks += 1;
        await target.click();
      };
      await signIn(page, proxy.url);
      const alerts = page.getByRole("listitem").filter({ hasText: "Alert: tasks of shop are failing" });
      await alerts.getByText("no route for POST").first().waitFor();
      await page.getByRole("listitem").filter({ hasText: "40 dead tasks" }).getByText("card declined by issuer").waitFor();

      await click(page.getByRole("listitem").filter({ hasText: "500 dead tasks" }).getByRole("link", { name: "Correct and retry" }));
      const url = page.getByLabel("New URL");
      await click(url);
      await url.fill((await url.inputValue()).replace("/order/", "/orders/"));
      await click(page.getByRole("button", { name: "Preview" }));
      await page.getByText("This affects 500 tasks").waitFor();
      await page.getByText(/\/orders\/88\d+\/close/).waitFor();
      assert.equal(receiver.requests.length, 540, "nothing runs before the confirmation");
      await click(page.getByRole("button", { name: "Confirm" }));

      await page.getByText("500 changed.").waitFor();
      await page.getByRole("heading", { name: "Overview" }).waitFor();
      await alerts.first().waitFor({ state: "detached" });
      await page.getByText("40 dead tasks in shop").waitFor();
      assert.ok(clicks <= CLICKS_MAX, `${clicks} clicks`);
    });

    await until("the recovery message", async () => (await count("done")) !== 0 && chat.bodies.some((body) => body.includes("RECOVERED")));
    const closed = () => new Set(receiver.requests.filter((path) => path.startsWith("/orders/")));
    await until("every order to close", () => Promise.resolve(closed().size === 500));
    assert.equal(receiver.requests.filter((path) => path.startsWith("/charges/")).length, 40, "no card is charged again");
    assert.equal(await count("dead"), 40);
  } finally {
    await Promise.all([cluster.stop(), receiver.stop(), chat.stop(), proxy.stop()]);
  }
});

test("marks the page as stale while its node hangs or is dead", async () => {
  const cluster = await Cluster.start(1);
  const proxy = await Proxy.start(cluster.url);
  try {
    await cluster.submit([{ app: "shop", id: "later", delay: "1h", target: { queue: "mail" } }]);
    await withPage(proxy, {}, async (page) => {
      await signIn(page, proxy.url);
      const [allClear, stale] = [page.getByText("Nothing needs attention"), page.getByText(/^Disconnected\. This page shows data from \d\d:\d\d/)];
      for (const signal of ["SIGSTOP", "SIGKILL"] as const) {
        await allClear.waitFor();
        cluster.signal(1, signal);
        await stale.waitFor();
        assert.equal(await allClear.isVisible(), false, signal);
        assert.equal(await page.locator("#live").innerText(), "Offline");
        cluster.signal(1, "SIGCONT");
      }
    });
  } finally {
    await Promise.all([cluster.stop(), proxy.stop()]);
  }
});

test("the overview names an unreachable node", async () => {
  const cluster = await Cluster.start(3);
  try {
    await withPage(cluster, {}, async (page) => {
      await signIn(page);
      await page.getByRole("heading", { name: "Schedule your first task" }).waitFor();
      cluster.signal(3, "SIGKILL");
      await page.getByRole("link", { name: /^Node 3 / }).waitFor();
    });
  } finally {
    await cluster.stop();
  }
});
