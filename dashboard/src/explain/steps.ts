// Puts an edge's explanation into words, as `atoll explain` does.

import type { Explanation } from "../api/untyped";
import { duration } from "../text/format";
import type { Tone } from "../ui/tone";

export function outcome(said: Explanation): { tone: Tone; text: string } {
  const refusal = said.protection?.find((step) => step.refuses);
  if (refusal) return { tone: "warn", text: `Refused with \`${refusal.refuses}\`, by ${refusal.rule}` };
  switch (said.answer) {
    case "forwarded":
      return { tone: "good", text: `Goes to region ${said.chosen}` };
    case "static":
      return { tone: "good", text: "The edge answers from the files of a static site" };
    case "redirected":
      return { tone: "accent", text: `Redirected with ${said.status} to ${said.location}` };
    case "responded":
      return { tone: "accent", text: `The edge answers with ${said.status}` };
    default:
      return { tone: "warn", text: `Refused with \`${said.answer}\`${said.why ? `: ${said.why}` : ""}` };
  }
}

export function steps(said: Explanation): (string | undefined)[][] {
  const selected = (cluster?: string, select?: string) => (select ? `${cluster}, revisions with ${select}` : cluster);
  return [
    ["Tags", said.tags?.join(", ")],
    ...(said.protection ?? []).map(({ rule, verdict }) => ["Rule", `${rule}: ${verdict}`]),
    ...(said.routes ?? []).map(({ name, verdict }) => ["Skipped", `route ${name}: ${verdict}`]),
    ["Route", said.route?.name],
    ...(said.split?.parts ?? []).map(({ cluster, select, taken }) => [
      taken ? "Part taken" : "Part",
      selected(cluster, select),
    ]),
    ["Split by", said.split?.by],
    ["Service", selected(said.cluster, said.select)],
    ...(said.regions ?? []).map(({ region, verdict, health, rtt_us }) => [
      `Region ${region}`,
      `${verdict}; instances: ${health}${rtt_us ? `, ${duration(rtt_us / 1000)} away` : ""}`,
    ]),
    ["TLS", said.tls],
  ].filter(([, text]) => text);
}
