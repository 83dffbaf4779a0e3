import { expect, test } from "vitest";
import type { HistoryView } from "../api/types";
import { gapsOf, linesOf, METRICS } from "./metrics";

const point = (requests: number, observed_ms = 60_000) => ({ requests, errors: 0, observed_ms });
const history = { series: [{ points: [point(60), null, null, point(0), point(10, 10_000)] }] } as HistoryView;

test("a gap is no zero, and a partial minute no dip", () => {
  expect(linesOf(history, METRICS[0]!)[0]?.values).toEqual([1, null, null, 0, 1]);
  expect(gapsOf(history)).toEqual([[1, 3]]);
});

test("without requests there is no share of errors", () => {
  expect(linesOf(history, METRICS[1]!)[0]?.values).toEqual([0, null, null, null, 0]);
});
