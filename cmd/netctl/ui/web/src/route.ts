// The address of the page says all that it shows, so that it can be shared, and the browser's buttons work.

import { signal } from "@preact/signals";
import { path } from "./api";

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

function read() {
  const [, where = "", query = ""] = /^#?\/?([^?]*)\??(.*)$/s.exec(location.hash) ?? [];
  return { parts: where.split("/").map(decode), query: new URLSearchParams(query) };
}

export const route = signal(read());

addEventListener("hashchange", () => (route.value = read()));

export function link(parts: string[], query: Record<string, string> = {}): string {
  const search = new URLSearchParams(Object.entries(query).filter(([, value]) => value !== "")).toString();
  return `#/${path(...parts)}${search && `?${search}`}`;
}

export const parameter = (name: string) => route.value.query.get(name) ?? "";

/** Changes the address without a step in the browser's history: typing into a filter is no journey. */
export function setParameter(name: string, value: string) {
  const { parts, query } = route.peek();
  history.replaceState(null, "", link(parts, { ...Object.fromEntries(query), [name]: value }));
  route.value = read();
}

/** Opens a list when its object has been removed, unless the user has opened another screen in the meantime. */
export async function leaveAfter(removal: Promise<unknown>, list: string): Promise<undefined> {
  const screen = location.hash;
  await removal;
  if (location.hash === screen) location.hash = link([list]);
}
