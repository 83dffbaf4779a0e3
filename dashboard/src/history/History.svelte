<script lang="ts">
  import { withQuery } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { EventView, HistoryView } from "../api/types";
  import { regionsOf, servicesOf, type TabProps } from "../apps/status";
  import { route } from "../shell/route.svelte";
  import { count, dateTime } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Empty from "../ui/Empty.svelte";
  import Filter from "../ui/Filter.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import { nowMs } from "../ui/When.svelte";
  import Chart from "./Chart.svelte";
  import { isDeploy, isIncident } from "./events";
  import { METRICS } from "./metrics";
  import { periodOf, RANGES } from "./range";
  import Timeline from "./Timeline.svelte";

  const EVENTS_MAX = 500;

  let { app, status }: TabProps = $props();

  const { service, region, by, only, range, until } = $derived(route.query);
  const period = $derived(periodOf({ range, until }, nowMs()));
  const query = $derived({ service, since_ms: period.sinceMs, until_ms: period.isLive ? undefined : period.untilMs });
  // A live period moves on, which must not empty the page.
  const subject = () => [service, region, by, range, until].join();
  const history = poll<HistoryView>(
    () => withQuery("/v1/history", { ...query, app, region, by, step_ms: period.stepMs }),
    10_000,
    subject,
  );
  const timeline = poll<EventView[]>(
    () => withQuery(`/v1/apps/${app}/events`, { ...query, limit: EVENTS_MAX }),
    5000,
    subject,
  );
  const events = $derived(timeline.data?.filter((event) => !region || (event.region ?? region) === region) ?? []);
  const marks = $derived(events.filter((event) => isDeploy(event) || isIncident(event)));
  let cursorMs = $state<number>();

  function move(periods: number) {
    const endMs = period.untilMs + periods * period.lengthMs;
    route.set({ until: endMs < Date.now() ? endMs : undefined });
  }
</script>

<div class="fields">
  <label>
    Time range
    <select bind:value={() => period.name, (range) => route.set({ range })}>
      {#each RANGES as [value, { label }]}<option {value}>{label}</option>{/each}
    </select>
  </label>
  <Filter label="Service" name="service" options={servicesOf(status)} />
  <Filter label="Region" name="region" options={regionsOf(status)} />
  <Filter label="Split by" name="by" unset="nothing" options={["service", "region"]} />
  <button onclick={() => move(-1)}>Earlier</button>
  <button disabled={period.isLive} onclick={() => move(1)}>Later</button>
  <button disabled={period.isLive} onclick={() => route.set({ until: undefined })}>Now</button>
</div>
<small>
  {dateTime(period.sinceMs)} to {period.isLive ? "now" : dateTime(period.untilMs)}, in your local time. Circles mark
  deploys, and triangles incidents. Shaded times have no data.
</small>
<Loaded resource={history}>
  {#snippet children(history)}
    {#if history.series.some(({ points }) => points.some(Boolean))}
      <div class="charts">
        {#each METRICS as metric}<Chart {metric} {history} {period} {marks} bind:cursorMs />{/each}
      </div>
    {:else}
      <Empty text="Nothing was measured in this period." />
    {/if}
  {/snippet}
</Loaded>
<Card title="Events">
  {#snippet actions()}<Filter label="Show" name="only" options={["incidents"]} />{/snippet}
  <Loaded resource={timeline}>
    {#if timeline.data?.length === EVENTS_MAX}
      <Notice
        tone="warn"
        text="Only the latest {count(EVENTS_MAX)} events are listed and marked. Choose a shorter range."
      />
    {/if}
    <Timeline {app} events={events.filter((event) => !only || isIncident(event)).reverse()} />
  </Loaded>
</Card>

<style>
  .charts {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 340px), 1fr));
    gap: 16px;
  }
  .charts > :global(:first-child) {
    grid-column: 1 / -1;
  }
</style>
