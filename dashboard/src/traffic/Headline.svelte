<!-- @component Public requests as the edges see them, with their course since the page was opened. -->
<script lang="ts">
  import { untrack } from "svelte";
  import type { Rates, TrafficView } from "../api/types";
  import { duration, percent, rate } from "../text/format";
  import Stats from "../ui/Stats.svelte";
  import { combine, errorShare } from "./rates";

  const HISTORY_MS = 300_000;
  const GAP_MS_MAX = 15_000;

  let { traffic }: { traffic: TrafficView } = $props();

  const now = $derived({ at_ms: traffic.at_ms, ...combine(traffic.flows) });
  let history = $state.raw<(typeof now)[]>([]);

  $effect(() => {
    const before = untrack(() => history);
    // A line across the time that the tab was hidden would be made up.
    const unbroken = now.at_ms - (before.at(-1)?.at_ms ?? 0) < GAP_MS_MAX;
    history = [...before.filter(({ at_ms }) => unbroken && at_ms > now.at_ms - HISTORY_MS), now];
  });

  function stat(label: string, pick: (rates: Rates) => Rates["p50_ms"], format: typeof rate) {
    return { label, value: format(pick(now)), history: history.map((rates) => pick(rates) ?? 0) };
  }
</script>

<Stats
  stats={[
    stat("Public requests", (rates) => rates.requests_per_s, rate),
    { ...stat("Errors", errorShare, percent), tone: now.failures_per_s ? "bad" : undefined },
    stat("Median latency", (rates) => rates.p50_ms, duration),
    stat("p99 latency", (rates) => rates.p99_ms, duration),
  ]}
/>
<small>At the edges, over the last 10 seconds. Latency is that of the slowest path from an edge to a region.</small>
