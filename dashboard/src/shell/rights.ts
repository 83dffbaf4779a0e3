import { createContext } from "svelte";
import type { Whoami } from "../api/types";

/** What the page offers. Control is what enforces it. */
export function rightsOf({ role, apps }: Whoami) {
  const allApps = apps.length === 0;
  const change = role !== "read";
  const operate = role === "operator" && allApps;
  // Routes of domains, volumes and backups name no app, so they refuse tokens that are limited to some.
  const changeOrg = change && allApps;
  return { apps, allApps, change, changeOrg, administer: operate || (role === "admin" && allApps), operate };
}

export type Rights = ReturnType<typeof rightsOf>;

export const [useRights, provideRights] = createContext<Rights>();
