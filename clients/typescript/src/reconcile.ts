/** Brings the cluster's schedules in line with the declared ones; see docs/reference/clients.md. */

import type { Client } from "./client.js";
import { Conflict, Invalid, NotFound } from "./errors.js";
import type { ScheduleDefinition } from "./models.js";
import type { Answer } from "./response.js";
import { encodeSegment, pause, type Request } from "./transport.js";

const OWNER = "owner";
const REVISION = "owner-revision";
/** How often a reconciliation starts again after a concurrent change, and the longest pause before it does. */
const RESTARTS_MAX = 10;
const RESTART_JITTER = 200;

export interface ApplyOptions {
  /** A number that rises with every deployment. A lower revision than the cluster's changes nothing. */
  revision?: number | undefined;
  /** Only validates the definitions and reports the changes. */
  dryRun?: boolean | undefined;
  /** Receives warnings instead of `console.warn`. */
  onWarning?: ((message: string) => void) | undefined;
  signal?: AbortSignal | undefined;
}

/** The action that `apply` takes on a schedule, or would take in a dry run. */
export interface Change {
  id: string;
  change: "create" | "change" | "remove" | "none";
  /** The next occurrences, in local time with the weekday. */
  next: string[];
}

interface Stored {
  id: string;
  state: string;
  version: number;
  labels: Record<string, string>;
  next?: string | null;
  next_local?: string | string[] | null;
  notes?: string[];
}

export async function reconcile(
  client: Pick<Client, "request">,
  owner: string,
  declared: ScheduleDefinition[],
  options: ApplyOptions,
): Promise<Change[]> {
  const { revision, dryRun: _dryRun, onWarning: _onWarning, signal: _signal, ...unknown } = options;
  // A misspelt `dryRun` must not write.
  for (const name of Object.keys(unknown)) {
    throw new TypeError(`unknown option \`${name}\`; expected revision, dryRun, onWarning or signal`);
  }
  if (revision !== undefined && !(Number.isSafeInteger(revision) && revision >= 0)) {
    throw new TypeError(`\`revision\` must be a non-negative integer, not ${revision}`);
  }
  const reconciler = new Reconciler(client, owner, options);
  for (let restarts = 0; ; restarts++) {
    try {
      const changes = await reconciler.run(declared);
      // An older revision may have been writing at the same time, so check again.
      if (!reconciler.wrote || options.dryRun || revision === undefined || restarts >= RESTARTS_MAX) return changes;
    } catch (error) {
      const isRace = (error instanceof NotFound || error instanceof Conflict) && error.problem !== undefined;
      if (!isRace || restarts >= RESTARTS_MAX) throw error;
      await pause(Math.random() * RESTART_JITTER, options.signal);
    }
  }
}

/** How the server rejects a schedule without future occurrences. */
const NEVER_RUNS = "would never";
/** How older servers reject a dry run of a creation. */
const NO_DRY_RUN = /unknown query parameter "dry_run"|unknown field `paused`/;

class Reconciler {
  /** Kept across restarts, so that the report includes the writes of earlier rounds. */
  readonly #changes = new Map<string, Change>();
  readonly #warned = new Set<string>();
  readonly #revision: string | undefined;
  #serverValidates = true;
  /** Whether the latest pass has changed anything. */
  wrote = false;

  constructor(
    private readonly client: Pick<Client, "request">,
    private readonly owner: string,
    private readonly options: ApplyOptions,
  ) {
    this.#revision = options.revision?.toString();
  }

  async run(declared: ScheduleDefinition[]): Promise<Change[]> {
    this.wrote = false;
    const { stored, storedIds } = await this.#read(declared);
    const newest = stored
      .filter(({ labels }) => labels[OWNER] === this.owner && /^\d+$/.test(labels[REVISION] ?? ""))
      .reduce((highest, { labels }) => Math.max(highest, Number(labels[REVISION])), -1);
    if (newest > (this.options.revision ?? -1)) {
      const ours = this.#revision ?? "none";
      this.#warn(`the schedules of ${this.owner} have revision ${newest} and this program has ${ours}; not applying`);
      for (const { id } of declared) this.#record(id, "none");
      return [...this.#changes.values()];
    }
    const live = new Map(stored.filter(({ state }) => state !== "deleted").map((schedule) => [schedule.id, schedule]));
    for (const { id, labels } of live.values()) {
      if (labels[OWNER] && labels[OWNER] !== this.owner)
        throw new Conflict(`the schedule ${id} belongs to ${labels[OWNER]}`);
    }
    const steps = declared.map((definition) => {
      const id = storedIds.get(definition.id) ?? definition.id;
      const existing = live.get(id);
      live.delete(id);
      return { definition: existing ? forUpdate(definition) : definition, existing };
    });
    // A partial apply would leave a revision that locks out the running release.
    for (const { definition, existing } of steps) {
      await this.#unlessEnded(definition, existing, this.#validate(definition));
    }
    for (const { definition, existing } of steps) {
      const write = existing ? this.#update(definition, existing) : this.#create(definition);
      await this.#unlessEnded(definition, existing, write);
    }
    for (const schedule of live.values()) await this.#remove(schedule);
    return [...this.#changes.values()];
  }

  /**
   * Returns the owner's schedules, and any others with a declared id. `storedIds` translates declared ids, because the
   * server stores `nightly` as `DEFAULT.nightly`, for example.
   */
  async #read(declared: ScheduleDefinition[]): Promise<{ stored: Stored[]; storedIds: Map<string, string> }> {
    const storedIds = new Map<string, string>();
    const stored: Stored[] = [];
    const query = new URLSearchParams({ [`label.${OWNER}`]: this.owner, limit: "1000" });
    for (;;) {
      const { body } = await this.#request("GET", `/v1/schedules?${query}`, { expects: isPage });
      const page = body as { schedules: Stored[]; next?: string };
      stored.push(...page.schedules);
      if (!page.next) break;
      query.set("cursor", page.next);
    }
    const listed = new Set(stored.map(({ id }) => id));
    for (const { id } of declared.filter(({ id }) => !listed.has(id))) {
      const response = await this.#request("GET", pathOf(id)).catch(ignoreNotFound);
      if (!response) continue;
      const schedule = response.body as Stored;
      stored.push(schedule);
      storedIds.set(id, schedule.id);
    }
    return { stored, storedIds };
  }

  /** Skips a schedule that is rejected only because its last occurrence has passed. Names any other in the error. */
  async #unlessEnded({ id, end, at }: ScheduleDefinition, existing: Stored | undefined, step: Promise<void>) {
    try {
      await step;
    } catch (error) {
      if (!(error instanceof Invalid)) throw error;
      const hasEnded = (existing ? !existing.next : end || at) && error.message.includes(NEVER_RUNS);
      if (!hasEnded) throw new Invalid(`schedule ${id}: ${error.message}`, error.problem);
      if (!this.#changes.has(id)) this.#warn(`schedule ${id} has no future occurrences, so it is not applied`);
      this.#record(id, "none");
    }
  }

  async #validate(definition: ScheduleDefinition): Promise<void> {
    // Servers that ignore `dry_run` would create the schedule, but they reject the field `paused`.
    const body = { ...this.#labelled(definition, this.#revision), paused: definition.paused ?? false };
    await this.#request("POST", "/v1/schedules?dry_run=true", { body }).catch((error) => {
      if (error instanceof Conflict) return;
      if (!(error instanceof Invalid && NO_DRY_RUN.test(error.message))) throw error;
      this.#serverValidates = false;
      if (this.options.dryRun) this.#warn("this version of the server cannot validate new schedules");
    });
  }

  async #create(definition: ScheduleDefinition): Promise<void> {
    if (this.options.dryRun) return this.#record(definition.id, this.#changes.has(definition.id) ? "none" : "create");
    const response = await this.#request("POST", "/v1/schedules", { body: this.#labelled(definition, this.#revision) });
    this.#record(definition.id, response.status === 201 ? "create" : "none", response);
  }

  async #update(definition: ScheduleDefinition, existing: Stored): Promise<void> {
    const { id } = definition;
    const query = this.options.dryRun ? "?dry_run=true" : "";
    try {
      // POST only compares. With the stored revision, an unchanged schedule gets no new version. The dry run keeps it
      // from restoring a schedule that a newer revision has just deleted.
      const body = this.#labelled(definition, existing.labels[REVISION]);
      if (!this.#serverValidates) {
        const response = await this.#request("POST", "/v1/schedules", { body });
        return this.#record(id, response.status === 201 ? "create" : "none", response);
      }
      const compared = await this.#request("POST", "/v1/schedules?dry_run=true", { body });
      if (!(compared.body as { exists: boolean }).exists) {
        const title = `the schedule ${id} was deleted concurrently`;
        throw new NotFound(title, { type: "", title, detail: title, status: 404 });
      }
      if (!this.#changes.has(id)) this.#record(id, "none", await this.#request("GET", pathOf(id)));
      return;
    } catch (error) {
      if (!(error instanceof Conflict) || error.type !== "schedule-differs") throw error;
    }
    const request = { body: this.#labelled(definition, this.#revision), headers: ifMatch(existing) };
    this.#record(id, "change", await this.#request("PUT", pathOf(id) + query, request));
  }

  async #remove(schedule: Stored): Promise<void> {
    if (!this.options.dryRun) {
      let headers = ifMatch(schedule);
      // The deleted schedule keeps this label, which stops an older replica from creating it again. Changing a
      // finished schedule would restart its `max_runs`, and one that has just ended cannot be changed.
      if (this.#revision !== undefined && schedule.next) {
        const body = { labels: { [REVISION]: this.#revision } };
        try {
          headers = ifMatch((await this.#request("PATCH", pathOf(schedule.id), { body, headers })).body as Stored);
        } catch (error) {
          if (!(error instanceof Invalid)) throw error;
        }
      }
      await this.#request("DELETE", pathOf(schedule.id), { headers }).catch(ignoreNotFound);
    }
    this.#record(schedule.id, "remove");
  }

  #labelled(definition: ScheduleDefinition, revision: string | undefined): object {
    return { ...definition, labels: { ...definition.labels, [OWNER]: this.owner, [REVISION]: revision } };
  }

  #record(id: string, change: Change["change"], response?: Answer): void {
    const schedule = response?.body as Stored | undefined;
    for (const note of schedule?.notes ?? []) this.#warn(`schedule ${id}: ${note}`);
    if ((change === "change" || change === "remove") && !this.options.dryRun && this.#revision === undefined) {
      this.#warn(`changing the schedules of ${this.owner} without a revision; an old replica can revert them`);
    }
    this.wrote ||= change !== "none";
    if (change === "none" && this.#changes.has(id)) return;
    this.#changes.set(id, { id, change, next: [schedule?.next_local ?? []].flat() });
  }

  #warn(message: string): void {
    if (this.#warned.has(message)) return;
    this.#warned.add(message);
    if (this.options.onWarning) this.options.onWarning(message);
    else console.warn(`horolog: ${message}`);
  }

  #request(method: string, path: string, request: Request = {}): Promise<Answer> {
    return this.client.request(method, path, { expects: isScheduleOrDryRun, ...request, signal: this.options.signal });
  }
}

function isPage(body: any): boolean {
  return Array.isArray(body?.schedules);
}

function isScheduleOrDryRun(body: any): boolean {
  const isDryRun = body?.exists !== undefined || body?.future !== undefined;
  return isDryRun || (typeof body?.id === "string" && "version" in body);
}

/** Removes the fields that only take effect when a schedule is created. */
function forUpdate({ paused: _paused, catch_up_from: _from, ...definition }: ScheduleDefinition): ScheduleDefinition {
  return definition;
}

function ignoreNotFound(error: unknown): undefined {
  if (!(error instanceof NotFound)) throw error;
}

function ifMatch({ version }: Stored): Record<string, string> {
  return { "if-match": `"${version}"` };
}

function pathOf(id: string): string {
  return `/v1/schedules/${encodeSegment(id)}`;
}
