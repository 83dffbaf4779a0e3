// Joins the requests and the connections of the service graph into its lines.

import type { ConnectionEdge, GraphEdge } from "../api/types";
import { combine } from "../traffic/rates";

export const INTERNET = "Internet";

/** A line of the graph. */
export type Call = GraphEdge & {
  /** The destination, if it is outside the platform. */
  external?: string;
  /** One for each protocol. */
  connections?: ConnectionEdge[];
};

export const source = (call: Call) => call.caller ?? INTERNET;
export const target = (call: Call) => call.external ?? `${call.app}/${call.service}`;
export const callKey = (call: Call) => `${source(call)} → ${target(call)}`;

/** Whether connections describe the call, and not rates of requests. */
export function isStream({ external, connections = [] }: Call): boolean {
  return external !== undefined || connections.some(({ protocol }) => protocol !== "http");
}

export function joinCalls(graph: GraphEdge[], connections: ConnectionEdge[]): Call[] {
  const calls = new Map<string, Call>(graph.map((edge) => [callKey(edge), edge]));
  for (const link of connections) {
    const [app = "", service = ""] = link.external ? [] : link.destination.split("/");
    const external = link.external ? link.destination : undefined;
    const idle: Call = { caller: link.caller, app, service, external, ...combine([]) };
    const call = calls.get(callKey(idle)) ?? idle;
    calls.set(callKey(call), { ...call, connections: [...(call.connections ?? []), link] });
  }
  return [...calls.values()];
}
