const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;

/** Each has a few hundred points at most. */
export const RANGES = new Map([
  ["15m", { label: "15 minutes", lengthMs: 15 * MINUTE_MS, stepMs: MINUTE_MS }],
  ["1h", { label: "1 hour", lengthMs: HOUR_MS, stepMs: MINUTE_MS }],
  ["6h", { label: "6 hours", lengthMs: 6 * HOUR_MS, stepMs: MINUTE_MS }],
  ["24h", { label: "24 hours", lengthMs: 24 * HOUR_MS, stepMs: 5 * MINUTE_MS }],
  ["7d", { label: "7 days", lengthMs: 7 * 24 * HOUR_MS, stepMs: HOUR_MS }],
  ["30d", { label: "30 days", lengthMs: 30 * 24 * HOUR_MS, stepMs: 2 * HOUR_MS }],
]);

export type Period = ReturnType<typeof periodOf>;

/** The period that the URL asks for. Without `until`, it follows the present. */
export function periodOf({ range = "", until }: { range?: string; until?: string }, nowMs: number) {
  const name = RANGES.has(range) ? range : "1h";
  const { lengthMs, stepMs } = RANGES.get(name)!;
  const isLive = !(Number(until) > lengthMs && Number(until) < nowMs);
  const untilMs = Math.ceil((isLive ? nowMs : Number(until)) / stepMs) * stepMs;
  return { name, isLive, sinceMs: untilMs - lengthMs, untilMs, lengthMs, stepMs };
}

/** The parameters for the hour around a moment. */
export function around(atMs: number) {
  return { range: "1h", until: atMs + HOUR_MS / 2 };
}
