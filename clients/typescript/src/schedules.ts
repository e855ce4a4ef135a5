/** Declarative schedules: defined next to their handlers and applied at deployment. */

import type { Client } from "./client.js";
import type { JobHandler } from "./job.js";
import type { ScheduleDefinition, ScheduleTarget } from "./models.js";
import { type ApplyOptions, type Change, reconcile } from "./reconcile.js";

type Definition = Omit<ScheduleDefinition, "crons">;

export class Schedules {
  /** The handlers that `worker.serve` registers for these schedules. */
  readonly functions: { queue: string; method: string; handler: JobHandler }[] = [];
  readonly #declared = new Map<string, ScheduleDefinition>();

  /** `owner` identifies this program. `apply` only modifies schedules with this owner or no owner. */
  constructor(readonly owner: string) {}

  /**
   * Declares a schedule with one or more expressions, such as `0 9 * * 1-5` or `@every 90s`. Each occurrence runs
   * either the target, or `run` in a worker that polls the queue.
   */
  every<F extends JobHandler>(crons: string | string[], definition: Definition & { queue: string }, run: F): F;
  every(crons: string | string[], definition: Definition & { target: ScheduleTarget }): void;
  every(
    crons: string | string[],
    { queue, ...definition }: Definition & { queue?: string },
    run?: JobHandler,
  ): JobHandler | undefined {
    const { id, target } = definition;
    if (this.#declared.has(id)) throw new TypeError(`the schedule ${id} is declared twice`);
    const declared = { ...definition, crons: [crons].flat() };
    if (run && queue) {
      const method = methodName(id);
      if (this.functions.some((other) => other.method === method)) {
        throw new TypeError(`the schedule ${id} has the same method name as another: ${method}`);
      }
      declared.target = { ...target, queue, invoke: `${method}()` };
      this.functions.push({ queue, method, handler: run });
    }
    this.#declared.set(id, declared);
    return run;
  }

  /** Reconciles the cluster's schedules with the declared ones. Replicas can do so at the same time. */
  apply(client: Pick<Client, "request">, options: ApplyOptions = {}): Promise<Change[]> {
    return reconcile(client, this.owner, [...this.#declared.values()], options);
  }
}

/** Turns a schedule id into a method name: at least two parts, none of them empty or starting with a digit. */
function methodName(id: string): string {
  const parts = id.replace(/[^\w.]/g, "_").split(".");
  if (parts.length === 1) parts.unshift("schedule");
  return parts.map((part) => (/^[A-Za-z_]/.test(part) ? part : `_${part}`)).join(".");
}
