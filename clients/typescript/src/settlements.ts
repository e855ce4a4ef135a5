/** Reports outcomes in batches, so that one that the server rejects does not affect the others. */

import {
  answersEach,
  type Connection,
  halves,
  isTransient,
  REPORT_TRY_TIMEOUT,
  throwIfTooLarge,
} from "./connection.js";
import { Invalid } from "./errors.js";
import { PROGRESS_MAX } from "./job.js";
import { failure, type Settlement } from "./outcome.js";
import { isTooLargeForGateway } from "./response.js";
import { backoff, pause } from "./transport.js";

/** How long outcomes wait for others, or for a poll to carry them. */
const FLUSH_DELAY = 5;
/** The server's limit on the outcomes of one request. */
const BATCH_MAX = 1000;
/** Leaves room for the rest of a poll below the server's limit of 1 MiB. */
const BATCH_BYTES_MAX = 900 << 10;
/** Covers a settlement's field names and numbers. */
const FIELD_BYTES = 128;

export class Settlements {
  /** Resolves when nothing is left to send. */
  flushing: Promise<void> | undefined;
  readonly #pending: Settlement[] = [];
  /** Plain failures that replace a rejected outcome. Nothing simpler is left to try after them. */
  readonly #substitutes = new WeakSet<Settlement>();

  constructor(
    private readonly connection: Connection,
    private readonly onError: (error: unknown) => void,
  ) {}

  add(...settlements: Settlement[]): void {
    this.#pending.push(...settlements);
    if (settlements.length) this.flushing ??= this.#flush();
  }

  /** Removes a batch. The caller must `confirm` it or `add` it again. */
  take(): Settlement[] {
    let bytes = 0;
    const end = this.#pending.findIndex((settlement, index) => {
      bytes += sizeLimitOf(settlement);
      return index === BATCH_MAX || bytes > BATCH_BYTES_MAX;
    });
    return this.#pending.splice(0, end < 0 ? this.#pending.length : end);
  }

  /** Handles the server's reply for each settlement. */
  confirm(sent: Settlement[], replies: { lease: string; lost?: string; error?: string }[]): void {
    for (const { lease, lost, error } of replies) {
      if (!lost && !error) continue;
      const settlement = sent.find((settlement) => settlement.lease === lease);
      if (!settlement) continue;
      if (error) this.#substitute(settlement, error);
      else if (lost && !settlement.release) {
        this.onError(new Error(`the result of lease ${lease} arrived too late: ${lost}`));
      }
    }
  }

  async #flush(): Promise<void> {
    await pause(FLUSH_DELAY);
    while (this.#pending.length && !this.connection.closed.signal.aborted) await this.#send(this.take());
    this.flushing = undefined;
  }

  async #send(leases: Settlement[]): Promise<void> {
    try {
      const expects = (body: any): boolean => answersEach(body?.leases, leases);
      const options = { tryTimeout: REPORT_TRY_TIMEOUT, expects, onOutage: throwIfTooLarge };
      this.confirm(leases, (await this.connection.post("/v1/leases/settle", { leases }, options)).leases);
    } catch (error) {
      if (isTooLargeForGateway(error) && leases.length > 1) {
        for (const half of halves(leases)) await this.#send(half);
        return;
      }
      if (error instanceof Invalid) {
        if (leases.length === 1) this.#substitute(leases[0]!, error.message);
        else for (const settlement of leases) await this.#send([settlement]);
        return;
      }
      this.onError(error);
      if (!isTransient(error)) return;
      this.#pending.push(...leases);
      await pause(backoff(1));
    }
  }

  #substitute(rejected: Settlement, reason: string): void {
    const { lease, snooze, progress } = rejected;
    if (snooze !== undefined) {
      this.add({ lease, ok: false, error: "snoozed", retry_after: snooze, progress });
      return;
    }
    const error = new Error(`the server rejected the outcome: ${reason}`);
    this.onError(error);
    if (this.#substitutes.has(rejected)) return;
    const substitute =
      rejected.release && progress !== undefined ? { lease, release: rejected.release } : failure(lease, error);
    this.#substitutes.add(substitute);
    this.add(substitute);
  }
}

/** An upper bound of a settlement's JSON in bytes. Escaping makes text at most six times as long. */
function sizeLimitOf({ lease, result = "", error = "", progress }: Settlement): number {
  return FIELD_BYTES + lease.length + 6 * (result.length + error.length) + (progress === undefined ? 0 : PROGRESS_MAX);
}
