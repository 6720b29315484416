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

const hues = new Map<string, number>();
const huesKept = 20_000;
const goldenRatio = 0.618034;

/**
 * Returns the style that gives a name its colour, the same on every screen. Each new name gets the hue that is farthest
 * from those before it; a hash would give two of five services nearly the same. Red is kept for what fails.
 */
export function colour(name: string): Record<string, string> {
  if (hues.size > huesKept) hues.clear();
  const hue = hues.get(name) ?? 60 + Math.round(280 * ((0.6 + hues.size * goldenRatio) % 1));
  hues.set(name, hue);
  return { "--hue": String(hue) };
}
