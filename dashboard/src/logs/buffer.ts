import type { LogEvent } from "../api/untyped";
import { plural } from "../text/format";

export const LINES_MAX = 1000;
const FIRST_TAIL = 100;
/** Hosts' clocks differ, and lines of different hosts overtake each other. */
const OVERLAP_MS = 10_000;

export interface Line extends LogEvent {
  id: number;
  text: string;
  /** From Atoll, not from the instance. */
  isNote: boolean;
}

/** The latest lines, each once, however often the stream reconnects. */
export class LogBuffer {
  readonly lines: Line[] = [];
  #positions = new Map<string, number>();
  #latestMs = 0;
  #nextId = 0;

  /** What the next connection asks for. */
  get resume() {
    return this.#latestMs ? { tail: LINES_MAX, since_ms: this.#latestMs - OVERLAP_MS } : { tail: FIRST_TAIL };
  }

  add(name: string, event: LogEvent) {
    const text = textOf(name, event);
    if (text === undefined) return;
    if (name === "line" && event.position !== undefined) {
      if (event.position <= (this.#positions.get(event.instance) ?? -1)) return;
      this.#positions.set(event.instance, event.position);
      this.#latestMs = Math.max(this.#latestMs, event.at_ms ?? 0);
    }
    this.lines.push({ ...event, text, id: this.#nextId++, isNote: name !== "line" });
    if (this.lines.length > LINES_MAX) this.lines.shift();
  }
}

function textOf(name: string, event: LogEvent): string | undefined {
  switch (name) {
    case "line":
      return event.cut ? `${event.line}…` : event.line;
    case "dropped":
      return `${plural(event.count ?? 0, "line")} lost: the instance wrote faster than they could be read`;
    case "gone":
      return "the instance has ended";
    case "unavailable":
      return `the output of this replaced instance can't be read: ${event.detail}`;
    case "error":
      return `the instance can't be read now: ${event.detail}`;
  }
}
