/** Declarative schedules: defined next to their handlers and applied at deployment. */

import type { Client } from "./client.js";
import { Conflict, NotFound } from "./errors.js";
import type { ScheduleDefinition, ScheduleTarget } from "./models.js";
import type { JobHandler } from "./worker.js";

/** The label that records which program owns a schedule. */
const OWNER = "owner";

/** The action that `apply` takes on a schedule, or would take in a dry run. */
export interface Change {
  id: string;
  change: "create" | "change" | "remove" | "none";
  /** The next occurrences, in local time with the weekday. */
  next: string[];
}

interface ScheduleResponse {
  id: string;
  labels: Record<string, string>;
  next_local: string | string[] | null;
}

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
    const { id, target, labels } = definition;
    if (this.#declared.has(id)) throw new TypeError(`the schedule ${id} is declared twice`);
    const declared = { ...definition, crons: [crons].flat(), labels: { ...labels, [OWNER]: this.owner } };
    if (run && queue) {
      const method = id.replace(/[^\w.]/g, "_");
      declared.target = { ...target, queue, invoke: `${method}()` };
      this.functions.push({ queue, method, handler: run });
    }
    this.#declared.set(id, declared);
    return run;
  }

  /** Reconciles the cluster's schedules with the declared ones. With `dryRun`, only reports the changes. */
  async apply(client: Client, { dryRun = false } = {}): Promise<Change[]> {
    const existing = new Set<string>();
    for await (const { id } of listOwned(client, this.owner)) existing.add(id);
    for (const id of this.#declared.keys()) {
      if (!existing.has(id) && (await this.#canAdopt(client, id))) existing.add(id);
    }
    const changes: Change[] = [];
    for (const definition of this.#declared.values()) {
      changes.push(await upsert(client, definition, existing.has(definition.id), dryRun));
    }
    for (const id of existing) {
      if (this.#declared.has(id)) continue;
      if (!dryRun) await client.request("DELETE", pathOf(id));
      changes.push({ id, change: "remove", next: [] });
    }
    return changes;
  }

  /** Returns whether the schedule exists without an owner. Throws `Conflict` if it has one. */
  async #canAdopt(client: Client, id: string): Promise<boolean> {
    try {
      const owner = ((await client.request("GET", pathOf(id))).body as ScheduleResponse).labels[OWNER];
      if (owner) throw new Conflict(`the schedule ${id} belongs to ${owner}`);
      return true;
    } catch (error) {
      if (error instanceof NotFound) return false;
      throw error;
    }
  }
}

async function upsert(client: Client, body: ScheduleDefinition, exists: boolean, dryRun: boolean): Promise<Change> {
  const { id } = body;
  if (!exists && dryRun) return { id, change: "create", next: [] };
  try {
    // If the schedule exists, POST only compares the definitions.
    const { status, body: schedule } = await client.request("POST", "/v1/schedules", { body });
    return { id, change: status === 201 ? "create" : "none", next: nextOf(schedule as ScheduleResponse) };
  } catch (error) {
    if (!(error instanceof Conflict) || error.type !== "schedule-differs") throw error;
  }
  const { body: updated } = await client.request("PUT", `${pathOf(id)}${dryRun ? "?dry_run=true" : ""}`, { body });
  return { id, change: "change", next: nextOf(updated as ScheduleResponse) };
}

function nextOf({ next_local: next }: ScheduleResponse): string[] {
  return [next ?? []].flat();
}

async function* listOwned(client: Client, owner: string): AsyncGenerator<ScheduleResponse, void, undefined> {
  const query = new URLSearchParams({ [`label.${OWNER}`]: owner, limit: "1000" });
  for (;;) {
    const { body } = await client.request("GET", `/v1/schedules?${query}`);
    const page = body as { schedules: ScheduleResponse[]; next?: string | null };
    yield* page.schedules;
    if (!page.next) return;
    query.set("cursor", page.next);
  }
}

function pathOf(id: string): string {
  return `/v1/schedules/${encodeURIComponent(id)}`;
}
