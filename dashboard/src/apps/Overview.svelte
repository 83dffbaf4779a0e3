<script lang="ts">
  import { withQuery } from "../api/client";
  import { follow } from "../api/live.svelte";
  import type { Turn } from "../api/types";
  import Progress from "../deploys/Progress.svelte";
  import Flows from "../map/Flows.svelte";
  import WorldMap from "../map/WorldMap.svelte";
  import Headline from "../traffic/Headline.svelte";
  import { pollTraffic } from "../traffic/poll";
  import Loaded from "../ui/Loaded.svelte";
  import Missing from "../ui/Missing.svelte";
  import Notice from "../ui/Notice.svelte";
  import ExternalServices from "./ExternalServices.svelte";
  import Instances from "./Instances.svelte";
  import Regions from "./Regions.svelte";
  import type { TabProps } from "./status";

  let { app, status }: TabProps = $props();

  const traffic = pollTraffic(() => app);
  let latest = $state.raw<Turn>();
  const stream = follow<Turn>(
    () => withQuery("/v1/top", { app, interval_ms: 2000 }),
    (name, data) => {
      if (name === "top") latest = data;
    },
  );
  const top = $derived(stream.error ? undefined : latest);
</script>

{#if status.deploy && status.deploy.state !== "done"}<Progress {app} deploy={status.deploy} />{/if}
{#each status.missing_volumes ?? [] as text}<Notice tone="warn" {text} />{/each}
{#each status.services as { service, warnings } (service)}
  {#each warnings ?? [] as text}<Notice tone="warn" title={service} {text} />{/each}
{/each}
<Loaded resource={traffic}>{#snippet children(traffic)}<Headline {traffic} />{/snippet}</Loaded>
{#if stream.error && !stream.error.isOutage}
  <Notice tone="warn" title="Waiting for the figures of regions and instances" text={stream.error.message} />
{/if}
<Missing names={top?.missing.map(({ node, region }) => node ?? `nodes in ${region}`) ?? []} />
<Regions services={status.services} {top} />
<ExternalServices services={status.services} />
<Instances {app} instances={status.instances} {top} />
{#if traffic.data}
  <div class="columns">
    <WorldMap traffic={traffic.data} />
    <Flows flows={traffic.data.flows} />
  </div>
{/if}
