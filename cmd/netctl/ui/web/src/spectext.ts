// The values of a service specification as text. Unlike the functions of format.ts, these functions do not round.

export function splitVariable(text: string): [name: string, value: string] {
  const [, name = "", value = ""] = /^([^=]*)=?(.*)$/s.exec(text) ?? [];
  return [name, value];
}

/** Quotes words as a POSIX shell requires, so that their boundaries are visible. */
export function quoted(words: string[] = []): string {
  return words.map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)).join(" ");
}

/** Formats nanoseconds, such as "1 min 30 s". */
export function interval(ns = 0): string {
  if (ns > 0 && ns < 1e9) return `${ns / 1e6} ms`;
  const parts = Object.entries({ h: Math.floor(ns / 3600e9), min: Math.floor(ns / 60e9) % 60, s: (ns % 60e9) / 1e9 });
  return parts.flatMap(([unit, n]) => (n ? `${n} ${unit}` : [])).join(" ") || "0 s";
}

/** Formats bytes in the largest unit that gives a whole number. */
export function exactSize(size: number): string {
  const power = [3, 2, 1].find((p) => size % 1024 ** p === 0) ?? 0;
  return `${size / 1024 ** power} ${["B", "KiB", "MiB", "GiB"][power]}`;
}
