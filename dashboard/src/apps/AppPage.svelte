<script lang="ts">
  import type { Component } from "svelte";
  import { poll } from "../api/live.svelte";
  import type { AppStatus } from "../api/types";
  import Cache from "../cache/Cache.svelte";
  import Deploys from "../deploys/Deploys.svelte";
  import Diagnosis from "../diagnosis/Diagnosis.svelte";
  import Endpoints from "../endpoints/Endpoints.svelte";
  import Explain from "../explain/Explain.svelte";
  import Graph from "../graph/Graph.svelte";
  import Logs from "../logs/Logs.svelte";
  import { useRights } from "../shell/rights";
  import { appLink, route } from "../shell/route.svelte";
  import Badge from "../ui/Badge.svelte";
  import Empty from "../ui/Empty.svelte";
  import External from "../ui/External.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Tabs from "../ui/Tabs.svelte";
  import Domains from "./Domains.svelte";
  import Overview from "./Overview.svelte";
  import { stateOf, type TabProps } from "./status";

  let { app }: { app: string } = $props();

  const views: Record<string, Component<TabProps>> = {
    Overview,
    Graph,
    Endpoints,
    Logs,
    Deploys,
    Domains,
    Cache,
    Diagnosis,
  };
  // /v1/explain takes the URL of any app, so it refuses tokens that are limited to some.
  if (useRights().allApps) views.Explain = Explain;

  const tabs = $derived(
    Object.entries(views).map(([label, View]) => ({
      label,
      View,
      href: appLink(app, View === Overview ? "" : label.toLowerCase()),
    })),
  );
  const tab = $derived(tabs.find(({ href }) => href === `#${route.path}`));
  const resource = poll<AppStatus>(() => `/v1/status/${app}`, 1500);
</script>

<div class="row">
  <h1>{app}</h1>
  {#if resource.data && !resource.error}
    <Badge state={stateOf(resource.data)} />
    {#each resource.data.urls as url}<External {url} />{/each}
  {/if}
</div>
<Loaded {resource}>
  {#snippet children(status)}
    <Tabs label="App" {tabs} current={tab?.href} />
    {#if tab}
      <tab.View {app} {status} />
    {:else}
      <Empty text="There is no such page, or your token may not see it." />
    {/if}
  {/snippet}
</Loaded>

<style>
  div {
    overflow-wrap: anywhere;
  }
</style>
