import { expect, test } from "vitest";
import { EventParser } from "./events";

test("events are the same wherever the text is split", () => {
  const text = ":\n\nevent: line\ndata: a\ndata:  b\n\ndata:c\r\n\r\ndata: unfinished";
  for (let at = 0; at <= text.length; at++) {
    const parser = new EventParser();
    expect([...parser.push(text.slice(0, at)), ...parser.push(text.slice(at))]).toEqual([
      { name: "line", data: "a\n b" },
      { name: "message", data: "c" },
    ]);
  }
});
