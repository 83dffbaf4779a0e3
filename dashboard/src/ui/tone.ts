/** Each is a class of style.css. */
export type Tone = "good" | "warn" | "bad" | "accent" | "muted";

/** How an action went, for a `Notice`. */
export interface Outcome {
  tone: Tone;
  title?: string;
  text: string;
}

const STATES: [Tone, string[]][] = [
  ["good", ["healthy", "done", "valid", "served", "promoted", "ok", "current", "alive", "active", "used"]],
  ["accent", ["running", "serving", "starting", "placed", "deploying", "restoring", "moving", "invited"]],
  ["accent", ["building"]],
  ["warn", ["degraded", "draining", "paused", "pending", "expiring", "warning", "unknown", "unusual", "aborted"]],
  ["warn", ["stale", "empty", "drained", "detached", "deleting", "removing"]],
  ["bad", ["missing", "outdated", "conflict", "blocked"]],
  ["bad", ["unhealthy", "exited", "gone", "down", "failed", "rolled-back", "expired", "error", "refused"]],
];

export function toneOf(state: string): Tone {
  return STATES.find(([, states]) => states.includes(state))?.[0] ?? "muted";
}
