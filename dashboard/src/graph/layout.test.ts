import { expect, test } from "vitest";
import { combine } from "../traffic/rates";
import { layOut } from "./layout";

const spacing = { columnWidth: 100, columnGap: 100, rowHeight: 80 };
const call = (from: string | null, service: string) => ({
  caller: from && `a/${from}`,
  app: "a",
  service,
  ...combine([]),
});
const calls = [
  call(null, "web"),
  call("web", "api"),
  call("api", "db"),
  call("web", "db"),
  call("db", "web"),
  call("db", "db"),
];

test("callers are to the left, also with cycles", () => {
  const { nodes, edges } = layOut(calls, spacing);
  expect(nodes.toSorted((a, b) => a.x - b.x).map(({ name }) => name)).toEqual(["Internet", "a/web", "a/api", "a/db"]);
  expect(new Set(edges.map(({ label }) => `${label.x},${label.y}`)).size).toBe(calls.length);
});

test("the order of the calls moves nothing", () => {
  expect(layOut(calls.toReversed(), spacing)).toEqual(layOut(calls, spacing));
});
