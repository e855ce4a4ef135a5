import { AsyncLocalStorage } from "node:async_hooks";

import type { Job } from "./job.js";

/** The job whose handler is running, from which submits inherit their trace context. */
export const currentJob = new AsyncLocalStorage<Job>();
