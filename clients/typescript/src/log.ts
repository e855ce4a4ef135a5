/** What a worker logs about an error if the application has no `onError`. */

import { inspect } from "node:util";

import { isTransient } from "./connection.js";
import { Retry } from "./errors.js";
import type { Job } from "./job.js";

/** `inspect` shows an error and two causes. A greater depth would also dump the objects that they refer to. */
const ERRORS_PER_INSPECTION = 3;

export function logError(error: unknown, job?: Job): void {
  if (job) {
    if (error instanceof Retry) return;
    console.error(`horolog: attempt ${job.attempt} of ${job.app}/${job.id} failed: ${withCauses(error)}`);
  } else if (!isTransient(error)) {
    // The connection has already warned about an outage.
    console.error(`horolog: ${withCauses(error)}`);
  }
}

/** Formats an error with its stack trace, and those of all its causes. */
export function withCauses(error: unknown): string {
  const chain = new Set([error]);
  for (const link of chain) if ((link as Error | undefined)?.cause !== undefined) chain.add((link as Error).cause);
  const inspected = [...chain].filter((_, depth) => depth % ERRORS_PER_INSPECTION === 0);
  return inspected.map((link) => inspect(link)).join("\nCaused by: ");
}
