/** Browser helpers: opening a page and signing in. */

import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";
import { chromium, type Page } from "playwright-core";
import { TOKEN, until } from "./cluster.js";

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
/** Bounds the browser calls that have no timeout of their own. */
const SESSION_TIMEOUT_MS = 240_000;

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

export interface PageOptions {
  theme?: "light" | "dark";
  width?: number;
  /** Device pixels per CSS pixel. */
  scale?: number;
}

/**
 * Runs `run` on a page in a new browser, and fails if that takes longer than `SESSION_TIMEOUT_MS`.
 *
 * The browser is killed afterwards. Closing a page or context can hang forever if it races with a navigation, such as
 * the redirect after a form or an auto-refresh.
 */
export async function withPage(
  site: { url: string },
  { theme = "light", width = 1280, scale = 1 }: PageOptions,
  run: (page: Page) => Promise<void>,
): Promise<void> {
  const server = await chromium.launchServer({ executablePath: findBrowser(), args: BROWSER_ARGS, host: "127.0.0.1" });
  const session = async () => {
    const browser = await chromium.connect(server.wsEndpoint());
    const page = await browser.newPage({
      baseURL: site.url,
      // The tests' certificates are self-signed.
      ignoreHTTPSErrors: true,
      colorScheme: theme,
      viewport: { width, height: width < 600 ? 844 : 900 },
      deviceScaleFactor: scale,
      timezoneId: "Europe/Berlin",
    });
    // Pages can take up to 30 s to auto-refresh.
    page.setDefaultTimeout(60_000);
    await run(page);
  };
  let timer: NodeJS.Timeout | undefined;
  const timeout = new Promise<never>((_, reject) => {
    timer = setTimeout(() => {
      reject(new Error(`the browser session did not end within ${SESSION_TIMEOUT_MS} ms`));
    }, SESSION_TIMEOUT_MS);
  });
  try {
    await Promise.race([session(), timeout]);
  } finally {
    clearTimeout(timer);
    await server.kill();
  }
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

/** Opens a page of the navigation. */
export async function navigate(page: Page, name: string): Promise<void> {
  await page.getByRole("navigation", { name: "Pages" }).getByRole("link", { name, exact: true }).click();
  await page.getByRole("heading", { name, level: 1, exact: true }).waitFor();
}
