import type { JobView } from "../api/types";

/** Control runs an app's builds as jobs of this service. */
export const isBuild = ({ service }: JobView) => service === "atoll-build";

export function endOf({ why, signal, status }: JobView): string {
  if (why) return why;
  if (signal) return `signal ${signal}`;
  return status == null ? "" : `exit status ${status}`;
}
