/** Runs an async generator without waiting for a consumer. */

/** Results that can be awaited as an array, or streamed with `for await`. Use one or the other. */
export type EagerResults<T> = Promise<T[]> & AsyncGenerator<T, void, undefined>;

/** Drains `source` into a buffer until someone iterates. From then on, the consumer sets the pace. */
export function startEagerly<T>(source: AsyncGenerator<T, void, undefined>): EagerResults<T> {
  const buffer: T[] = [];
  let iterating = false;
  const draining = (async () => {
    do {
      const next = await source.next();
      if (next.done) return;
      buffer.push(next.value);
    } while (!iterating);
  })();
  // A failure reaches whoever awaits or iterates, which may be much later.
  draining.catch(() => {});

  const stream = (async function* () {
    iterating = true;
    try {
      await draining.catch(() => {});
      yield* buffer;
      await draining;
      yield* source;
    } finally {
      await source.return();
    }
  })();
  const close = stream.return.bind(stream);
  const all = async (): Promise<T[]> => {
    await draining;
    for await (const value of source) buffer.push(value);
    return buffer;
  };
  const promise: Pick<Promise<T[]>, "then" | "catch" | "finally"> = {
    // biome-ignore lint/suspicious/noThenProperty: the results are meant to be awaited.
    then: (resolve, reject) => all().then(resolve, reject),
    catch: (reject) => all().catch(reject),
    finally: (callback) => all().finally(callback),
  };
  return Object.assign(stream, promise, {
    return: (value: void) => {
      iterating = true;
      return close(value);
    },
  }) as EagerResults<T>;
}
