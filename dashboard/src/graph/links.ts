import { useRights } from "../shell/rights";
import { appLink } from "../shell/route.svelte";

/** Returns a function that links `app/service` to its endpoints, if the token may see them. */
export function useEndpointsLink() {
  const { allApps, apps } = useRights();
  return (name: string, caller?: string) => {
    const [app = "", service] = name.split("/");
    return service && (allApps || apps.includes(app)) ? appLink(app, "endpoints", { service, caller }) : undefined;
  };
}
