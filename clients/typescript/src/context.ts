import { AsyncLocalStorage } from "node:async_hooks";

/** The trace context of the running handler, which submits inherit. */
export const inheritedTraceparent = new AsyncLocalStorage<string | undefined>();
