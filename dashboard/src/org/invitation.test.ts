import { expect, test } from "vitest";
import type { NewInvitation } from "../api/types";
import { invitationLink } from "./invitation";

test("a link names every control node, as the CLI's does", () => {
  const addresses = ["https://192.0.2.1:7400", "https://[2001:db8::1]:7400"];
  expect(invitationLink({ addresses, code: "c", ca_fingerprint: "f" } as NewInvitation)).toBe(
    "https://192.0.2.1:7400/#/invite/c/f/192.0.2.1:7400,%5B2001:db8::1%5D:7400",
  );
});
