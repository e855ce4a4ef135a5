/** Takes screenshots of each page for visual review: `npm run shots -- FOLDER [PAGE…]`. */

import { join } from "node:path";
import { signIn, withPage } from "./browser.js";
import { Cluster, Receiver } from "./cluster.js";
import { PAGES, populate, sampleResponse, SIMILAR_PAGES } from "./world.js";

const [folder = "shots", ...wanted] = process.argv.slice(2);
const pages = Object.entries({ ...PAGES, ...SIMILAR_PAGES }).filter(([name]) => wanted.length === 0 || wanted.includes(name));
const [cluster, receiver] = await Promise.all([Cluster.start(3), Receiver.start(sampleResponse)]);
try {
  await populate(cluster, receiver);
  for (const width of [1280, 390]) {
    for (const theme of ["light", "dark"] as const) {
      await withPage(cluster, { theme, width }, async (page) => {
        await signIn(page);
        for (const [name, path] of pages) {
          await page.goto(path);
          await page.screenshot({ path: join(folder, `${name}-${width}-${theme}.png`), fullPage: true });
        }
      });
    }
  }
} finally {
  await Promise.all([cluster.stop(), receiver.stop()]);
}
