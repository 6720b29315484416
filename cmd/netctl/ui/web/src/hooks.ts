import { signal } from "@preact/signals";
import { useEffect, useState } from "preact/hooks";
import { get, message } from "./api";
import { session, singleHost, stale, visible } from "./cluster";
import type { Samples } from "./generated";

/** The time in milliseconds, to the second. */
export const now = signal(Date.now());

setInterval(() => {
  if (visible.peek()) now.value = Date.now();
}, 1000);

/** Counts the calls of reload. As part of a key for useLoad, it shows the result of a user's change immediately. */
export const reloads = signal(0);
export const reload = () => reloads.value++;

export interface Loaded<T> {
  value?: T;
  error?: string;
}

/**
 * Loads something, anew when the key changes, and with everyMs again and again while the page can be seen. The last
 * answer stays until the next one is there, so nothing flickers.
 */
export function useLoad<T>(key: string, load: () => Promise<T>, everyMs = 0): Loaded<T> {
  const [loaded, setLoaded] = useState<Loaded<T>>({});
  const paused = everyMs > 0 && !visible.value;
  const [attempt, setAttempt] = useState(0);
  useEffect(() => {
    if (!stale.value && loaded.error) setAttempt(attempt + 1); // a manager with a leader is reachable again
  }, [stale.value]);
  useEffect(() => {
    if (paused) return;
    let timer = 0;
    let wanted = true;
    const ask = async () => {
      try {
        const value = await load();
        if (wanted) setLoaded({ value });
      } catch (error) {
        if (wanted) setLoaded(({ value }) => ({ value, error: message(error) }));
      }
      if (wanted && everyMs > 0) timer = setTimeout(ask, everyMs);
    };
    ask();
    return () => {
      wanted = false;
      clearTimeout(timer);
    };
  }, [key, paused, attempt]);
  return loaded;
}

/** Returns the last samples of all nodes. A deployer may not have them. */
export function useUsage(everyMs: number): Loaded<Partial<Samples>> {
  const may = session.value !== undefined && session.value.Role !== "deployer" && !singleHost.value;
  return useLoad(String(may), async () => (may ? get<Samples>("api/shoal/usage", { cluster: 1 }) : {}), everyMs);
}
