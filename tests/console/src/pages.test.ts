/** Accessibility and layout checks of every page, in light and dark themes and at desktop and phone widths. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, before } from "node:test";
import type { AxeResults } from "axe-core";
import { navigate, signIn, withPage } from "./browser.js";
import { Cluster, Receiver } from "./cluster.js";
import { PAGES, populate, sampleResponse } from "./world.js";
import { test } from "./deadline.js";

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

let cluster: Cluster;
let receiver: Receiver;

before(async () => {
  [cluster, receiver] = await Promise.all([Cluster.start(1), Receiver.start(sampleResponse)]);
  await populate(cluster, receiver, 150);
});

after(async () => {
  await Promise.all([cluster.stop(), receiver.stop()]);
});

for (const [theme, width] of [["light", 1280], ["dark", 1280], ["light", 390]] as const) {
  test(`no axe violations or horizontal overflow: ${theme}, ${width} pixels`, async () => {
    await withPage(cluster, { theme, width }, async (page) => {
      await page.goto("/ui/sign-in");
      const checkPage = async (name: string) => {
        // Evaluate through the driver, because the Content Security Policy blocks injected scripts.
        await page.evaluate(AXE);
        const found = await page.evaluate<AxeResults>("axe.run()");
        const violations = found.violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => node.html).join("\n")}`);
        assert.deepEqual(violations, [], name);
        const overflow = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth);
        assert.ok(overflow <= 0, `${name} is ${overflow} pixels too wide`);
      };
      await checkPage("sign-in");
      await signIn(page);
      for (const [name, path] of Object.entries(PAGES)) {
        await page.goto(path);
        assert.equal(await page.getByRole("alert").count(), 0, name);
        await checkPage(name);
      }
      await page.goto(PAGES["schedule"] ?? "");
      await page.getByText("More", { exact: true }).click();
      await checkPage("the menu of a schedule");
      await page.getByRole("button", { name: "Retry with current definition" }).first().click();
      await page.getByRole("button", { name: "Confirm" }).waitFor();
      await checkPage("a confirmation");
      if (width < 600) {
        await page.getByRole("button", { name: "Menu" }).click();
        await checkPage("the navigation");
        await navigate(page, "Tasks");
      }
    });
  });
}
