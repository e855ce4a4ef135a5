/** Reads a task from a response. */

import type { Task } from "./models.js";
import { type Answer, headerOf } from "./response.js";

/** A task with its ETag, which `change` accepts as `ifMatch`. */
export type TaskRead = Task & { etag: string };

/** Requires a field that only the server sets, so that an echo of the submit is no task. */
export function isTask(body: any): boolean {
  return typeof body?.id === "string" && (typeof body.stage === "string" || body.index !== undefined);
}

export function taskOf(response: Answer): TaskRead {
  // In Node.js 20, adding properties to a copy made with `...` is over ten times slower.
  const task = Object.assign({}, response.body as TaskRead);
  task.due_at = new Date(task.due_at);
  task.created_at = new Date(task.created_at);
  task.finished_at &&= new Date(task.finished_at);
  task.expires_at = task.expires_at ? new Date(task.expires_at) : null;
  task.result ??= null;
  task.index = String(task.index);
  task.etag = headerOf(response, "etag") ?? "";
  return task;
}
