/** Browser helpers: launching, creating contexts and signing in. */

import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";
import { type Browser, type BrowserContext, chromium, type Page } from "playwright-core";
import { type Cluster, TOKEN, until } from "./cluster.js";

/** Executable names of the supported browsers. */
const BROWSER_NAMES = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable"];
const BROWSER_ARGS = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
];

/** Returns `$CHROMIUM`, or the first supported browser on `PATH`. */
function findBrowser(): string {
  const configured = process.env["CHROMIUM"];
  if (configured) return configured;
  const folders = (process.env["PATH"] ?? "").split(delimiter);
  for (const candidate of folders.flatMap((folder) => BROWSER_NAMES.map((name) => join(folder, name)))) {
    try {
      accessSync(candidate, constants.X_OK);
      return candidate;
    } catch {
      // Try the next candidate.
    }
  }
  throw new Error(`none of ${BROWSER_NAMES.join(", ")} is on PATH; set CHROMIUM to a browser executable`);
}

export async function launchBrowser(): Promise<Browser> {
  return chromium.launch({ executablePath: findBrowser(), args: BROWSER_ARGS });
}

export type Theme = "light" | "dark";

/** Creates a browser context with no cookies or stored preferences. */
export async function newContext(
  browser: Browser,
  cluster: Cluster,
  { theme = "light", width = 1280 }: { theme?: Theme; width?: number } = {},
): Promise<BrowserContext> {
  const context = await browser.newContext({
    baseURL: cluster.url,
    colorScheme: theme,
    viewport: { width, height: width < 600 ? 844 : 900 },
    timezoneId: "Europe/Berlin",
  });
  // Pages can take up to 30 s to auto-refresh.
  context.setDefaultTimeout(60_000);
  return context;
}

export async function signIn(page: Page, to = "/ui", token = TOKEN): Promise<void> {
  await page.goto(to);
  await submitToken(page, token);
}

/** Submits the sign-in form. Retries, because a new cluster rejects sign-in while it briefly has no leader. */
export async function submitToken(page: Page, token: string): Promise<void> {
  await until("sign-in to succeed", async () => {
    await page.getByLabel("Token").fill(token);
    const response = page.waitForResponse((response) => response.request().method() === "POST");
    await page.getByRole("button", { name: "Sign in" }).click();
    return (await response).status() === 303;
  });
  await page.waitForURL((url) => !url.pathname.endsWith("/sign-in"));
}
