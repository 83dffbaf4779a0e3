import type { AppStatus, DeploySummary, ServiceView, UndeployedApp } from "../api/types";

/** What every tab of an app gets. */
export interface TabProps {
  app: string;
  status: AppStatus;
}

export const servicesOf = (status: AppStatus) => status.services.map(({ service }) => service);
export const regionsOf = (status: AppStatus) => status.services.flatMap(({ regions }) => Object.keys(regions));

export function stateOfUndeployed({ build, deploy }: UndeployedApp): string {
  if (!build && !deploy) return "pending";
  if (build && !build.ended_ms) return "building";
  return build?.result ? "built" : "failed";
}

export function stateOf({ deploy, services }: { deploy?: DeploySummary | null; services: ServiceView[] }): string {
  // A deletion that has failed for an unreachable host still goes on.
  if (deploy?.delete) return "deleting";
  if (deploy && !deploy.ended_ms) return "deploying";
  const regions = services.flatMap(({ regions }) => Object.values(regions));
  const states = regions.map(
    ({ healthy, wanted, external }) => external?.state ?? (healthy < wanted ? "down" : "healthy"),
  );
  const problems = states.filter((state) => state !== "healthy");
  if (services.length && !problems.length) return "healthy";
  if (problems.length && problems.every((state) => state === "unknown" || state === "pending")) return "unknown";
  return regions.some(({ healthy, external }) => healthy || external?.healthy) ? "degraded" : "down";
}
