import { expect, test } from "vitest";
import { parse, withQuery } from "./client";

test("parameters are escaped, repeated or left out", () => {
  expect(withQuery("/p", { a: "x&app=y", b: ["1", "2"], c: "", d: null, e: 0 })).toBe("/p?a=x%26app%3Dy&b=1&b=2&e=0");
});

test("text from the API can't hide or reorder anything", () => {
  expect(parse(JSON.stringify([{ line: "\x1b[1;31mred\x1b[0m\t\u202eé\r" }]))).toEqual([
    { line: "red\t\\u{202e}é\\u{d}" },
  ]);
});
