import { test as testWithoutDeadline } from "node:test";

const TIMEOUT_MS = 300_000;

/**
 * Declares a test that fails if it hangs. In Node.js 20, `--test-timeout` would limit the whole file, and name no test.
 * @param {string} name
 * @param {(t: import("node:test").TestContext) => void | Promise<void>} body
 */
export function test(name, body) {
  testWithoutDeadline(name, { timeout: TIMEOUT_MS }, body);
}
