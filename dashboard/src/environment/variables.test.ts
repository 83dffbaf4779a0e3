import { expect, test } from "vitest";
import type { ServiceSpec } from "../api/types";
import { setVariable, variablesOf } from "./variables";

test("a variable has one kind at a time", () => {
  const spec = { env: {} } as ServiceSpec;
  for (const kind of ["text", "secret", "template", "secret-file", "text"] as const) {
    setVariable(spec, { name: "KEY", kind, value: "key" });
    expect(variablesOf(spec)).toEqual([{ name: "KEY", kind, value: "key" }]);
  }
});
