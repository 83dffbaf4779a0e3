const NONE = "–";
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
const relative = new Intl.RelativeTimeFormat("en");

/** What was not measured is a dash, never a zero. */
function measured(format: (value: number) => string) {
  return (value: number | null | undefined) => (value == null || !Number.isFinite(value) ? NONE : format(value));
}

/** A few errors must not be rounded to none. */
function tenths(value: number): string {
  return value > 0 && value < 0.1 ? "<0.1" : short(Math.round(value * 10) / 10);
}

export const count = measured((value) => value.toLocaleString("en"));
export const decimal = measured((value) =>
  value > 0 && value < 0.001 ? "<0.001" : short(Math.round(value * 1000) / 1000),
);
export const rate = measured((value) => `${tenths(value)}/s`);
export const percent = measured((share) => `${tenths(share * 100)}%`);
export const duration = measured((ms) => (ms < 999.5 ? `${tenths(ms)} ms` : `${tenths(ms / 1000)} s`));
export const memory = measured((bytes) =>
  bytes < 2 ** 30 ? `${Math.round(bytes / 2 ** 20)} MiB` : `${tenths(bytes / 2 ** 30)} GiB`,
);
export const bytes = measured((value) => {
  const power = Math.min(Math.floor(Math.log2(value || 1) / 10), 4);
  return `${(value / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
});
export const clock = measured(new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" }).format);
const day = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" }).format;
export const dateTime = measured((ms) => `${day(ms)} ${clock(ms)}`);

/** Midnight stands for its day. */
export function axisTime(time: Date): string {
  return time.getHours() || time.getMinutes() ? clock(Number(time)).slice(0, 5) : day(time);
}

export function plural(number: number, noun: string): string {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

export function fromNow(ms: number): string {
  for (const [unit, length] of [
    ["day", 86_400_000],
    ["hour", 3_600_000],
    ["minute", 60_000],
  ] as const) {
    if (Math.abs(ms) >= length) return relative.format(Math.trunc(ms / length), unit);
  }
  return "just now";
}

/** The lines of a text area that are not blank. */
export function lines(text: string): string[] {
  return text
    .split("\n")
    .map((line) => line.trim())
    .filter(Boolean);
}

/** The beginning of an id, which the CLI accepts too. */
export function shortId(id: string): string {
  return id.slice(0, 16);
}
