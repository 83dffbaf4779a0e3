import type { EventView } from "../api/types";
import type { Tone } from "../ui/tone";

export const isIncident = ({ level }: EventView) => level !== "info";
export const isDeploy = ({ kind }: EventView) => ["deploy", "rollback", "restart"].includes(kind);

export function eventTone(event: EventView): Tone {
  if (isIncident(event)) return event.level === "error" ? "bad" : "warn";
  return isDeploy(event) ? "accent" : "muted";
}
