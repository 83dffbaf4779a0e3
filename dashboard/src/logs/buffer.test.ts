import { expect, test } from "vitest";
import { LINES_MAX, LogBuffer } from "./buffer";

const line = (instance: string, position: number) => ({
  instance,
  position,
  service: "web",
  region: "fra",
  at_ms: 50_000,
  line: `${instance}${position}`,
});

test("lines that a new connection repeats appear once", () => {
  const buffer = new LogBuffer();
  for (const event of [line("a", 1), line("a", 2), line("b", 1), line("a", 2), line("a", 3)]) buffer.add("line", event);
  expect(buffer.lines.map(({ text }) => text)).toEqual(["a1", "a2", "b1", "a3"]);
  expect(buffer.resume.since_ms).toBeLessThan(50_000);
});

test("only the latest lines are kept", () => {
  const buffer = new LogBuffer();
  for (let position = 0; position < LINES_MAX + 5; position++) buffer.add("line", line("a", position));
  expect([buffer.lines.length, buffer.lines[0]?.text]).toEqual([LINES_MAX, "a5"]);
});
