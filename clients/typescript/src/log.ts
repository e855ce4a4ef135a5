/** What a worker logs about an error if the application has no `onError`. */

import { isTransient } from "./connection.js";
import { Retry } from "./errors.js";
import type { Job } from "./job.js";
import { withCauses } from "./thrown.js";

export function logError(error: unknown, job?: Job): void {
  if (job) {
    if (error instanceof Retry) return;
    console.error(`horolog: attempt ${job.attempt} of ${job.app}/${job.id} failed: ${withCauses(error)}`);
  } else if (!isTransient(error)) {
    // The connection has already warned about an outage.
    console.error(`horolog: ${withCauses(error)}`);
  }
}
