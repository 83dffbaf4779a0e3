import type { Hop } from "../api/types";

export const HOP_NAMES: Record<Hop, string> = {
  client: "Client's network",
  edge: "Edge",
  tunnel: "Tunnel",
  gateway: "Gateway",
  sidecar: "Sidecar",
  instance: "Instance",
};
