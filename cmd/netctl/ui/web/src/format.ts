// Numbers and names in words.

const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

export const number = (n = 0) => digits.format(n);

export function bytes(n = 0): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), units.length - 1);
  return `${number(n / 1024 ** power)} ${units[power]}`;
}

export const count = (n: number, word: string) => `${n.toLocaleString("en")} ${word}${n === 1 ? "" : "s"}`;

export function duration(seconds: number): string {
  if (seconds < 60) return `${Math.max(Math.floor(seconds), 0)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 2 * 86400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86400)} days`;
}

/** Leaves out the digest, as docker service ls does. */
export const image = (name: string) => name.replace(/@sha256:[0-9a-f]+$/, "");

/** Reports whether every word of a search occurs in one of the texts, in any case. */
export function matches(search: string, ...texts: (string | undefined)[]): boolean {
  const all = texts.join(" ").toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => all.includes(word));
}

/** Returns the style that gives a name its colour, the same on every screen and for everybody. */
export function colour(name: string): Record<string, string> {
  let hash = 2166136261;
  for (const c of name) hash = Math.imul(hash ^ (c.codePointAt(0) ?? 0), 16777619);
  hash = Math.imul(hash ^ (hash >>> 15), 2246822519) >>> 0;
  return { "--hue": String(55 + ((hash >>> 8) % 285)) }; // red is kept for what fails
}
