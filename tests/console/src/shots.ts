/** Takes screenshots of each page for visual review: `npm run shots -- FOLDER [PAGE…]`. */

import { join } from "node:path";
import { launchBrowser, newContext, signIn } from "./browser.js";
import { Cluster, Receiver } from "./cluster.js";
import { PAGES, populate } from "./world.js";

const [folder = "shots", ...wanted] = process.argv.slice(2);
const pages = Object.entries(PAGES).filter(([name]) => wanted.length === 0 || wanted.includes(name));
const [cluster, receiver, browser] = await Promise.all([Cluster.start(3), Receiver.start(), launchBrowser()]);
try {
  await populate(cluster, receiver);
  for (const width of [1280, 390]) {
    for (const theme of ["light", "dark"] as const) {
      const context = await newContext(browser, cluster, { theme, width });
      const page = await context.newPage();
      await signIn(page);
      for (const [name, path] of pages) {
        await page.goto(path);
        await page.screenshot({ path: join(folder, `${name}-${width}-${theme}.png`), fullPage: true });
      }
      await context.close();
    }
  }
} finally {
  await browser.close();
  await Promise.all([cluster.stop(), receiver.stop()]);
}
