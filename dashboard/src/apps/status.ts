import type { AppStatus } from "../api/types";

/** What every tab of an app gets. */
export interface TabProps {
  app: string;
  status: AppStatus;
}

export const servicesOf = (status: AppStatus) => status.services.map(({ service }) => service);
export const regionsOf = (status: AppStatus) => status.services.flatMap(({ regions }) => Object.keys(regions));

export function stateOf({ deploy, services }: AppStatus): string {
  if (deploy && !deploy.ended_ms) return deploy.delete ? "deleting" : "deploying";
  const regions = services.flatMap(({ regions }) => Object.values(regions));
  if (services.length && regions.every(({ healthy, wanted }) => healthy >= wanted)) return "healthy";
  return regions.some(({ healthy }) => healthy) ? "degraded" : "down";
}
