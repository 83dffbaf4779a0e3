<script lang="ts">
  import { regionsOf, servicesOf, type TabProps } from "../apps/status";
  import { route } from "../shell/route.svelte";
  import { dateTime, shortId } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Filter from "../ui/Filter.svelte";
  import Tail from "./Tail.svelte";

  let { app, status }: TabProps = $props();

  const { service, region, instance, grep, since } = $derived(route.query);
  const query = $derived({ app, service, region, instance, grep, since_ms: since });
  // With a start, control also reads the instances that were replaced since.
  const starts = [1, 6, 24, 72].map((hours) => String(Date.now() - hours * 3_600_000));
  // A program restarts within its instance, so newer lines soon bury those that explain a crash.
  const exit = $derived(status.instances.find(({ id }) => id === instance)?.last_exit);
  let typed = $derived(grep ?? "");

  function onsubmit(event: Event) {
    event.preventDefault();
    route.set({ grep: typed });
  }
</script>

<form class="fields" {onsubmit}>
  <Filter label="Service" name="service" options={servicesOf(status)} />
  <Filter label="Region" name="region" options={regionsOf(status)} />
  <Filter label="Instance" name="instance" options={status.instances.map(({ id }) => id)} format={shortId} />
  <Filter
    label="With replaced instances"
    name="since"
    unset="No"
    options={starts}
    format={(ms) => `since ${dateTime(Number(ms))}`}
  />
  <label class="grow">Lines that contain<input type="search" bind:value={typed} /></label>
  <button>Search</button>
</form>
{#if exit?.output_tail}
  <Card title="Output before the last exit" hint={dateTime(exit.at_ms)}><pre>{exit.output_tail}</pre></Card>
{/if}
{#key JSON.stringify(query)}<Tail {query} />{/key}
