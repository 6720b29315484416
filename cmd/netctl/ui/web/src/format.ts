// Numbers and names in words.

const digits = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const hundredths = new Intl.NumberFormat("en", { maximumFractionDigits: 2 });

/** Rounds to three significant digits and at most two decimals. A small value is not shown as zero. */
export function number(n = 0): string {
  if (n > 0 && n < 0.01) return "<0.01";
  return (n < 1 ? hundredths : digits).format(n);
}

export function bytes(n = 0): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(n, 1)) / 10), units.length - 1);
  return `${number(power > 0 ? n / 1024 ** power : Math.ceil(n))} ${units[power]}`;
}

export const count = (n: number, word: string) => `${n.toLocaleString("en")} ${word}${n === 1 ? "" : "s"}`;

/** Joins names, and shortens a long list. */
export function listed(names: string[], most = 8): string {
  const more = names.length - most;
  return names.slice(0, most).join(", ") + (more > 0 ? ` and ${more.toLocaleString("en")} more` : "");
}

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

// Red and amber are kept for what goes wrong.
const palette = [120, 150, 180, 210, 240, 268, 296, 322, 345];
const hues = new Map<string, number>();
const huesKept = 20_000;

/**
 * Returns the style that gives a name its colour. A hash chooses it, so it is the same for everybody, unless one of the
 * first few names has it already: two of five services would often look alike.
 */
export function colour(name: string): Record<string, string> {
  if (!hues.has(name)) {
    if (hues.size > huesKept) hues.clear();
    let hash = 0;
    for (const c of name) hash = (Math.imul(hash, 31) + (c.codePointAt(0) ?? 0)) >>> 0;
    const choices = palette.map((_, i) => palette[(hash + 4 * i) % palette.length] ?? 0);
    const taken = hues.size < palette.length ? [...hues.values()] : [];
    hues.set(name, choices.find((hue) => !taken.includes(hue)) ?? 0);
  }
  return { "--hue": String(hues.get(name)) };
}
