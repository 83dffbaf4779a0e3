import { expect, test } from "vitest";
import { combine } from "../traffic/rates";
import { callKey, isStream, joinCalls } from "./calls";

const edge = (service: string) => ({ caller: "a/web", app: "a", service, ...combine([]) });
const link = (destination: string, protocol: string) => ({
  caller: "a/web",
  destination,
  external: !destination.includes("/"),
  protocol,
  ...{ active: 0, opened: 1, refused: 0, failed: 0, sent_bytes: 0, received_bytes: 0 },
});

test("a caller has one line to each destination", () => {
  const links = [link("a/api", "http"), link("a/db", "tcp"), link("x.example:53", "tcp"), link("x.example:53", "udp")];
  const calls = joinCalls([edge("api"), edge("db")], links);
  expect(calls.map((call) => [callKey(call), isStream(call), call.connections?.length])).toEqual([
    ["a/web → a/api", false, 1],
    ["a/web → a/db", true, 1],
    ["a/web → x.example:53", true, 2],
  ]);
});
