import { test as testWithoutDeadline, type TestContext } from "node:test";

const TIMEOUT_MS = 600_000;

/** Declares a test that fails if it hangs. In Node.js 20, `--test-timeout` would limit the whole file, and name no test. */
export function test(name: string, body: (t: TestContext) => void | Promise<void>): void {
  void testWithoutDeadline(name, { timeout: TIMEOUT_MS }, body);
}
