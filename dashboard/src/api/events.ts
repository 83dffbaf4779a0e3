// Server-sent events over fetch: `EventSource` can't send the session key, nor tell why it was refused.

import { ApiError, send } from "./client";

/** Control sends a comment every 15 seconds. */
const SILENCE_MS_MAX = 40_000;

interface ServerEvent {
  name: string;
  data: string;
}

export class EventParser {
  #rest = "";

  /** Returns the events that this text completes. */
  push(text: string): ServerEvent[] {
    const blocks = (this.#rest + text).split(/\r?\n\r?\n/);
    this.#rest = blocks.pop() ?? "";
    return blocks.flatMap((block) => {
      const lines = block.split(/\r?\n/);
      const values = (field: string) =>
        lines.filter((line) => line.startsWith(field)).map((line) => line.slice(field.length).replace(/^ /, ""));
      const data = values("data:");
      return data.length ? { name: values("event:").at(-1) ?? "message", data: data.join("\n") } : [];
    });
  }
}

/** Calls `receive` once the stream is open, and for each chunk. The streams are endless, so an end is an error. */
export async function readEvents(
  path: string,
  cancel: AbortSignal,
  receive: (events: ServerEvent[]) => void,
): Promise<never> {
  const connection = new AbortController();
  const watch = () => setTimeout(() => connection.abort(), SILENCE_MS_MAX);
  let watchdog = watch();
  try {
    const signal = AbortSignal.any([cancel, connection.signal]);
    const response = await send(path, { signal, headers: { accept: "text/event-stream" } });
    const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
    const parser = new EventParser();
    for (let text: string | undefined = ""; text !== undefined && !cancel.aborted; text = (await reader.read()).value) {
      clearTimeout(watchdog);
      watchdog = watch();
      receive(parser.push(text));
    }
    throw new ApiError("Control closed the stream.");
  } finally {
    clearTimeout(watchdog);
    connection.abort();
  }
}
