import { expect, test } from "vitest";
import { duration, fromNow, percent, rate } from "./format";

test("little, none and not measured look different", () => {
  expect([0.00001, 0, null, NaN].map(percent)).toEqual(["<0.1%", "0%", "–", "–"]);
});

test("units follow the size", () => {
  expect([1.26, 999.4, 999.6].map(duration)).toEqual(["1.3 ms", "999 ms", "1 s"]);
  expect(rate(12_345)).toBe("12.3K/s");
  expect([-5000, -130_000, 3 * 86_400_000].map(fromNow)).toEqual(["just now", "2 minutes ago", "in 3 days"]);
});
