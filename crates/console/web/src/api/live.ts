// Data that reloads by itself.

import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "./client";

export interface Live<T> {
  /** The last result. It is kept after an error. */
  data?: T;
  /** When `data` arrived. */
  loadedAt?: number;
  /** Why the last attempt failed. */
  error?: Error;
}

const RETRY_MS = 2000;
const changes = new EventTarget();

/** Reloads everything on the page, after a change. */
export function reloadAll() {
  changes.dispatchEvent(new Event("change"));
}

/** A polling interval that grows with the number of rows, which bounds the load on the cluster. */
export function intervalFor(rows: number, baseMs = 2000): number {
  return Math.min(baseMs * Math.max(1, rows / 200), 20_000);
}

/**
 * Calls `load` now, and again `interval` ms after each response. An interval of null stops the polling.
 *
 * `load` gets its previous result. Different `keys` discard that result. Nothing is loaded while the tab is hidden.
 */
export function useLive<T>(
  load: (previous?: T) => Promise<T>,
  keys: unknown[],
  interval: number | null | ((data: T) => number | null) = 2000,
): Live<T> {
  const key = JSON.stringify(keys);
  const [state, setState] = useState<Live<T> & { key?: string }>({});
  const latest = useRef({ load, interval });
  latest.current = { load, interval };

  useEffect(() => {
    let live: Live<T> = {};
    let timer: number | undefined;
    let [isActive, isLoading, isDue] = [true, false, false];

    async function run() {
      clearTimeout(timer);
      isDue = isLoading || document.hidden;
      if (isDue) return;
      isLoading = true;
      try {
        live = { data: await latest.current.load(live.data), loadedAt: Date.now() };
      } catch (error) {
        const isGone = error instanceof ApiError && [403, 404].includes(error.status);
        live = { ...(isGone ? {} : live), error: error as Error };
      }
      isLoading = false;
      if (!isActive) return;
      setState({ ...live, key });
      const delay = isDue ? 0 : nextDelay();
      if (delay !== null) timer = window.setTimeout(run, delay);
    }

    function nextDelay(): number | null {
      const { interval } = latest.current;
      // A repeated refusal would only fill the audit log.
      if (live.error instanceof ApiError && [400, 401, 403].includes(live.error.status)) return null;
      if (live.error) return RETRY_MS;
      return typeof interval === "function" ? interval(live.data!) : interval;
    }

    const resume = () => isDue && run();
    document.addEventListener("visibilitychange", resume);
    changes.addEventListener("change", run);
    run();
    return () => {
      isActive = false;
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", resume);
      changes.removeEventListener("change", run);
    };
  }, [key]);

  return state.key === key ? state : {};
}

/** State that a `load` function reads. A change reloads the page, and the old data stays until the new arrives. */
export function useReloadingState<T>(initial: T): [T, (value: T) => void] {
  const [value, setValue] = useState(initial);
  const loaded = useRef(value);
  useEffect(() => {
    if (loaded.current !== value) reloadAll();
    loaded.current = value;
  }, [value]);
  return [value, setValue];
}

/** The values that a page has seen. A null value is a time without an observation. */
export type History<T> = { timeMs: number; value: T | null }[];

/** Appends a value and drops those older than `spanMs`. A pause longer than `gapMs` becomes a gap. */
export function record<T>(history: History<T> = [], value: T, spanMs: number, gapMs: number): History<T> {
  const timeMs = Date.now();
  const kept = history.filter((point) => point.timeMs > timeMs - spanMs - gapMs);
  const last = kept.at(-1);
  if (last && timeMs - last.timeMs > gapMs) kept.push({ timeMs: last.timeMs + 1, value: null });
  return [...kept, { timeMs, value }];
}
