<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { AppStatus, UndeployedApp } from "../api/types";
  import { useRights } from "../shell/rights";
  import { route } from "../shell/route.svelte";
  import Badge from "../ui/Badge.svelte";
  import Empty from "../ui/Empty.svelte";
  import External from "../ui/External.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Tabs from "../ui/Tabs.svelte";
  import { stateOf, stateOfUndeployed } from "./status";
  import { tabsOf } from "./tabs";
  import UndeployedPage from "./UndeployedPage.svelte";

  let { app }: { app: string } = $props();

  const rights = useRights();
  const tabs = $derived(tabsOf(app, rights));
  const sections = $derived(
    [...Map.groupBy(tabs, ({ section }) => section)].map(([label, tabs]) => ({ label, tabs, href: tabs[0]!.href })),
  );
  const tab = $derived(tabs.find(({ href }) => href === `#${route.path}`));
  const section = $derived(sections.find(({ label }) => label === tab?.section));
  const resource = poll<AppStatus>(() => `/v1/status/${app}`, 1500);
  const isUnknown = $derived(resource.error?.status === 404);
  const attempt = poll<UndeployedApp>(() => (isUnknown ? `/v1/undeployed-apps/${app}` : undefined), 1500);
  const undeployed = $derived(attempt.error?.status === 404 ? undefined : attempt.data);
</script>

<div class="row">
  <h1>{app}</h1>
  {#if resource.data && !resource.error}
    <Badge state={stateOf(resource.data)} />
    {#each resource.data.urls as url}<External {url} />{/each}
  {:else if undeployed}
    <Badge state={stateOfUndeployed(undeployed)} />
  {/if}
</div>
{#if undeployed}
  <UndeployedPage {undeployed} />
{:else}
  <Loaded {resource}>
    {#snippet children(status)}
      <Tabs label="App" tabs={sections} current={section?.href} />
      {#if section && section.tabs.length > 1}<Tabs
          secondary
          label={section.label}
          tabs={section.tabs}
          current={tab?.href}
        />{/if}
      {#if tab}
        <tab.View {app} {status} />
      {:else}
        <Empty text="There is no such page, or your token may not see it." />
      {/if}
    {/snippet}
  </Loaded>
{/if}

<style>
  div {
    overflow-wrap: anywhere;
  }
</style>
