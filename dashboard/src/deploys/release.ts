import type { Release } from "../api/types";

export function isUnderWay({ state }: Release): boolean {
  return state !== "promoted" && state !== "aborted";
}
