import type { JobView } from "../api/types";

/** Control runs an app's builds as jobs of this service. */
export const isBuild = ({ service }: JobView) => service === "atoll-build";

export function endOf({ why, signal, status, stopping, host_lost }: JobView): string {
  if (host_lost) return "it may still run: control has lost contact with its host";
  if (stopping) return `${why}; its program has not ended yet`;
  if (why) return why;
  if (signal) return `signal ${signal}`;
  return status == null ? "" : `exit status ${status}`;
}
