// Numbers, sizes and times as text.

const integer = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const threeDigits = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });
const abbreviated = new Intl.NumberFormat("en-US", { notation: "compact", maximumSignificantDigits: 3 });

export const count = (value: number) => integer.format(value);
export const compact = (value: number) => abbreviated.format(value).replace("K", "k");
export const rate = (value: number) => `${value < 100 ? threeDigits.format(value) : count(value)}/s`;
export const byteRate = (value: number) => `${bytes(value)}/s`;
export const plural = (value: number, noun: string) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export function bytes(value: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; value >= 1000 && unit < units.length - 1; unit++) value /= 1024;
  return `${unit === 0 ? count(value) : threeDigits.format(value)} ${units[unit]}`;
}

export function latency(ms: number): string {
  return ms >= 1000 ? `${threeDigits.format(ms / 1000)} s` : `${threeDigits.format(Number(ms.toFixed(2)))} ms`;
}

/** A duration in its two largest units, such as "3 h 12 min". */
export function duration(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const parts = [
    [Math.floor(seconds / 86_400), "d"],
    [Math.floor(seconds / 3600) % 24, "h"],
    [Math.floor(seconds / 60) % 60, "min"],
    [seconds % 60, "s"],
  ] as const;
  const first = parts.findIndex(([value]) => value > 0);
  if (first < 0) return "0 s";
  const shown = parts.slice(first, first + 2).filter(([value]) => value > 0);
  return shown.map(([value, unit]) => `${count(value)} ${unit}`).join(" ");
}

/** `YYYY-MM-DD HH:MM:SS.mmm` in the browser's time zone. A client may set a timestamp that is no date. */
export function timestamp(ms: number): string {
  const local = new Date(ms - new Date(ms).getTimezoneOffset() * 60_000);
  return ms < 0 || Number.isNaN(local.getTime()) ? String(ms) : local.toISOString().replace("T", " ").slice(0, -1);
}

export const dateTime = (ms: number) => timestamp(ms).replace(/\.\d+$/, "");
export const clock = (ms: number) => dateTime(ms).slice(-8);

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** A message of the API as a sentence. The name of a config at its start keeps its case. */
export const sentence = (text: string) =>
  (/^\w+\.\w/.test(text) ? text.trim() : capitalize(text.trim())).replace(/(?<![.?])$/, ".");

/** Numbers with their runs joined: "0–3, 7". */
export function ranges(numbers: number[]): string {
  const runs: [number, number][] = [];
  for (const number of numbers.toSorted((a, b) => a - b)) {
    const last = runs.at(-1);
    if (last?.[1] === number - 1) last[1] = number;
    else runs.push([number, number]);
  }
  return runs.map(([from, to]) => (from === to ? from : `${from}–${to}`)).join(", ");
}
