// Data that keeps itself current as long as its component is shown. A hidden tab asks for nothing and holds no stream.

import { untrack } from "svelte";
import { ApiError, get, parse } from "./client";
import { readEvents } from "./events";

const RETRY_MS_MAX = 8000;

let visible = $state(!document.hidden);
document.addEventListener("visibilitychange", () => (visible = !document.hidden));

let changes = $state(0);

/** Makes every poll ask now, after the user has changed something. */
export function refresh() {
  changes += 1;
}

/** After an error, `data` keeps its last value. */
export class Resource<T> {
  data = $state.raw<T>();
  error = $state.raw<ApiError>();

  set(data: T | undefined) {
    this.data = data;
    this.error = undefined;
  }
}

/**
 * Reads `path` again and again, or once if there is no interval. No path, no request. The data is dropped when
 * `subject` changes.
 */
export function poll<T>(path: () => string | undefined, intervalMs?: number, subject = path): Resource<T> {
  const resource = new Resource<T>();
  const current = $derived(path());
  const currentSubject = $derived(subject());
  $effect.pre(() => {
    void currentSubject;
    resource.set(undefined);
  });
  $effect(() => {
    void changes;
    void currentSubject;
    const target = current;
    if (!target || (intervalMs && !visible)) return;
    return repeat(resource, intervalMs, async (signal) => {
      const data = await get<T>(target, signal);
      if (!signal.aborted) resource.set(data);
    });
  });
  return resource;
}

/** Follows a stream, and reconnects. `path` is called for each connection. The resource has data once one was open. */
export function follow<T>(
  path: () => string,
  receive: (name: string, data: T) => void,
  wanted = () => true,
): Resource<true> {
  const resource = new Resource<true>();
  $effect(() => {
    if (!visible || !wanted()) return;
    return repeat(resource, 1000, (signal) =>
      readEvents(path(), signal, (events) => {
        resource.set(true);
        for (const { name, data } of events) receive(name, parse(data));
      }),
    );
  });
  return resource;
}

/** Runs one attempt at a time, and backs off while they fail. Returns the function that stops it. */
function repeat<T>(
  resource: Resource<T>,
  intervalMs: number | undefined,
  attempt: (signal: AbortSignal) => Promise<void>,
) {
  const stop = new AbortController();
  let timer: number | undefined;
  let failures = 0;
  async function run() {
    let waitMs = intervalMs;
    try {
      await attempt(stop.signal);
    } catch (error) {
      if (stop.signal.aborted) return;
      failures = resource.error ? failures + 1 : 0;
      resource.error = ApiError.from(error);
      waitMs &&= Math.min(waitMs * 2 ** failures, RETRY_MS_MAX) * (0.75 + Math.random() / 4);
    }
    if (waitMs && !stop.signal.aborted) timer = window.setTimeout(run, waitMs);
  }
  untrack(run);
  return () => {
    stop.abort();
    clearTimeout(timer);
  };
}
