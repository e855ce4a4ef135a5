/** Stops workers on process signals, without swallowing a signal that a host application relies on. */

const listeners = new WeakSet<object>();
/** A signal that would have ended the process if no worker had listened. */
let intercepted: NodeJS.Signals | undefined;

/** Calls `stop` on each of these signals. Returns a function to call once the worker has stopped. */
export function stopOnSignals(signals: NodeJS.Signals[], stop: () => void): () => void {
  const listener = (signal: NodeJS.Signals): void => {
    if (signals.includes(signal) && process.listeners(signal).every((other) => listeners.has(other)))
      intercepted ??= signal;
    stop();
  };
  listeners.add(listener);
  // Run first, because a host's `once` listener is already removed when later listeners run.
  for (const signal of signals) process.prependListener(signal, listener);
  return () => {
    for (const signal of signals) process.off(signal, listener);
    const signal = intercepted;
    // The last worker to stop raises the signal again.
    if (!signal || process.listenerCount(signal)) return;
    intercepted = undefined;
    // Code after `await worker.run()` may close the server itself, so it gets a moment to do so.
    setTimeout(() => {
      if (process.getActiveResourcesInfo().includes("TCPServerWrap")) process.kill(process.pid, signal);
    }, 100).unref();
  };
}
