/** Enqueues tasks in the application's own transaction, through the table of a SQL outbox bridge. */

import { uuid } from "./client.js";
import { toMilliseconds, warnIfLikelySeconds } from "./duration.js";
import { stringifyRequest } from "./json.js";
import type { Submission } from "./models.js";

/** The bridge would store any other id in an escaped form. */
const ID = /^[A-Za-z0-9._~:-]{1,128}$/;
/** PostgreSQL's parameter is typed as text, so that no driver encodes the string as JSON a second time. */
const PLACEHOLDERS = { postgres: "$1::text::json", mysql: "?", sqlite: "?" };

export interface OutboxOptions {
  dialect: keyof typeof PLACEHOLDERS;
  /** `outbox` by default. May include a schema, as in `shop.outbox`. */
  table?: string | undefined;
  /** The payload column; `payload` by default. */
  column?: string | undefined;
}

/** A connection of pg, mysql2/promise, better-sqlite3 or node:sqlite, or a function that executes a statement. */
export type SqlExecutor =
  | { query(statement: string, parameters: string[]): PromiseLike<unknown> }
  | { prepare(statement: string): { run(parameter: string): unknown } }
  | ((statement: string, parameters: string[]) => unknown);

export class Outbox {
  readonly #statement: string;

  constructor({ dialect, table = "outbox", column = "payload" }: OutboxOptions) {
    if (!Object.hasOwn(PLACEHOLDERS, dialect)) throw new TypeError("`dialect` must be postgres, mysql or sqlite");
    const mark = dialect === "mysql" ? "`" : '"';
    const quote = (name: string): string => {
      if (!/^[\p{L}\p{N}_ -]+$/u.test(name)) throw new TypeError(`"${name}" is not a valid table or column name`);
      return mark + name + mark;
    };
    this.#statement = `INSERT INTO ${table.split(".").map(quote).join(".")} (${quote(column)}) VALUES (${PLACEHOLDERS[dialect]})`;
  }

  /** Inserts the task and returns its id. */
  async enqueue(connection: SqlExecutor, task: Submission): Promise<string> {
    const { id, statement, parameters } = this.insert(task);
    if (typeof connection === "function") await connection(statement, parameters);
    else if ("query" in connection) await connection.query(statement, parameters);
    else await connection.prepare(statement).run(parameters[0]);
    return id;
  }

  /** Returns the statement without executing it, for a synchronous transaction or a query builder. */
  insert({ delay, ...task }: Submission): { id: string; statement: string; parameters: [string] } {
    if (delay !== undefined && task.due_at !== undefined) throw new TypeError("give `delay` or `due_at`, not both");
    const id = task.id ?? uuid();
    if (!ID.test(id)) throw new TypeError(`the outbox needs an id that matches ${ID}, not "${id}"`);
    if (delay !== undefined) warnIfLikelySeconds("delay", delay);
    const due_at = delay === undefined ? task.due_at : new Date(Date.now() + toMilliseconds(delay));
    return { id, statement: this.#statement, parameters: [stringifyRequest({ ...task, id, due_at })] };
  }
}
