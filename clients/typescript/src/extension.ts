/** Extends leases and sends progress. */

import type { Attempt } from "./attempt.js";
import { answersEach, type Connection, halves, throwIfTooLarge } from "./connection.js";
import { Invalid } from "./errors.js";
import { isTooLargeForGateway } from "./response.js";
import { TRY_TIMEOUT } from "./transport.js";

/** Leases per request. With 4 KiB of progress each, they stay below the 1 MiB limit. */
const LEASES_MAX = 90;
/** Minimum interval between progress reports for one task. */
const PROGRESS_INTERVAL = 1000;
/** An extension gets this long even if the lease seems to have expired, as after a blocked event loop. */
const TIMEOUT_MIN = 1000;

interface ExtendedLease {
  lease: string;
  until?: string;
  lost?: string;
  revoked?: boolean;
}

export class Extender {
  constructor(
    private readonly connection: Connection,
    private readonly worker: string,
    private readonly onError: (error: unknown) => void,
  ) {}

  /** Extends the leases that are a third elapsed or have progress to report, and stops handlers of lost ones. */
  async extendDue(attempts: Iterable<Attempt>): Promise<void> {
    const now = performance.now();
    const due = [...attempts].filter(
      ({ stopped, extending, extendAt, reportAt, job }) =>
        stopped !== "lost" && !extending && (extendAt <= now || (job.unsent && reportAt <= now)),
    );
    const requests = [];
    while (due.length) requests.push(this.#extend(due.splice(0, LEASES_MAX)));
    await Promise.all(requests);
  }

  async #extend(attempts: Attempt[]): Promise<void> {
    const now = performance.now();
    const reports = attempts.map(({ job }) => job.unsent);
    const leases = attempts.map((attempt, index) => {
      attempt.job.unsent = undefined;
      attempt.extending = true;
      attempt.reportAt = now + PROGRESS_INTERVAL;
      return { lease: attempt.task.lease, progress: reports[index]?.value };
    });
    const timeout = Math.max(TIMEOUT_MIN, Math.min(...attempts.map(({ until }) => until)) - now);
    const canShrink = attempts.length > 1 || reports[0] !== undefined;
    const expects = (body: any): boolean => answersEach(body?.leases, leases);
    try {
      // An unresponsive node must leave time for another before a lease expires.
      const tryTimeout = Math.max(TIMEOUT_MIN, Math.min(timeout / 3, TRY_TIMEOUT));
      const options = { timeout, tryTimeout, expects, onOutage: canShrink ? throwIfTooLarge : undefined };
      const response = await this.connection.post("/v1/leases/extend", { worker: this.worker, leases }, options);
      for (const { lease, until, lost, revoked } of response.leases as ExtendedLease[]) {
        const attempt = attempts.find(({ task }) => task.lease === lease);
        if (!attempt) continue;
        attempt.revoked = revoked ?? false;
        if (until) attempt.renew(until, response.now);
        else if (lost) attempt.stop("lost", lost);
      }
    } catch (error) {
      const isTooLarge = canShrink && isTooLargeForGateway(error);
      const canSplit = isTooLarge && attempts.length > 1;
      // Progress that was rejected would fail every later extension too.
      if (canSplit || !(isTooLarge || error instanceof Invalid)) {
        for (const [index, { job }] of attempts.entries()) job.unsent ??= reports[index];
      }
      if (canSplit) {
        await Promise.all(halves(attempts).map((half) => this.#extend(half)));
        return;
      }
      this.onError(error);
      for (const attempt of attempts) {
        if (attempt.until <= performance.now()) attempt.stop("lost", "the lease could not be extended");
      }
    } finally {
      for (const attempt of attempts) attempt.extending = false;
    }
  }
}
