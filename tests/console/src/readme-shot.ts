/**
 * Takes the README's screenshot: `npm run readme-shot [-- MINUTES]`.
 *
 * The charts show the past hour, so the workload runs for `MINUTES` first.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { signIn, withPage } from "./browser.js";
import { Cluster, type Json, Receiver } from "./cluster.js";
import { sampleResponse } from "./world.js";

const [path = "console.png", minutes = "25"] = process.argv.slice(2);
const seconds = Number(minutes) * 60;
const [cluster, receiver] = await Promise.all([Cluster.start(3), Receiver.start(sampleResponse)]);
const target = (path: string) => ({ http: { url: receiver.at(path) } });
const once = { attempts: 1 };
try {
  const schedules: [string, Json][] = [
    ["billing.statement", { crons: ["*/5 * * * *"], description: "Monthly statements, in batches", target: target("/statement") }],
    ["shop.restock", { crons: ["*/2 * * * *"] }],
    ["shop.sitemap", { crons: ["0 * * * *"] }],
    ["mailing.digest", { crons: ["*/15 * * * *"] }],
  ];
  for (const [id, plan] of schedules) await cluster.request("POST", "/v1/schedules", { id, target: target("/run"), retry: once, ...plan });
  const tasks: Json[] = [];
  for (let n = 0; n < 9_000; n++) {
    // A wave, denser at first, over five hours.
    const at = 18_000 * (n / 9_000) ** 1.2 + 60 * Math.sin(n / 45) + 60;
    const isDeclined = at > seconds * 0.7 && at < seconds && n % 12 === 1;
    const [app, url] = isDeclined ? ["billing", `/invoices/${710_001 + n}`] : ["shop", `/orders/${n}/close`];
    tasks.push({ app, id: `order-${n}`, delay: `${Math.round(at * 1_000)}ms`, target: target(url), retry: once });
  }
  for (let n = 0; n < tasks.length; n += 1_000) await cluster.submit(tasks.slice(n, n + 1_000));
  await sleep(seconds * 1_000);
  await withPage(cluster, { scale: 1.5 }, async (page) => {
    await signIn(page);
    await page.screenshot({ path });
  });
} finally {
  await Promise.all([cluster.stop(), receiver.stop()]);
}
