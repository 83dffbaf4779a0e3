<script lang="ts">
  import { untrack, type Snippet } from "svelte";
  import type { ApiError } from "../api/client";
  import type { Whoami } from "../api/types";
  import AppPage from "../apps/AppPage.svelte";
  import Apps from "../apps/Apps.svelte";
  import Diagnosis from "../diagnosis/Diagnosis.svelte";
  import Health from "../diagnosis/Health.svelte";
  import Graph from "../graph/Graph.svelte";
  import icon from "../icon.svg";
  import Platform from "../map/Platform.svelte";
  import Nodes from "../nodes/Nodes.svelte";
  import Members from "../org/Members.svelte";
  import Usage from "../org/Usage.svelte";
  import Empty from "../ui/Empty.svelte";
  import Notice from "../ui/Notice.svelte";
  import Tabs from "../ui/Tabs.svelte";
  import { provideRights, rightsOf } from "./rights";
  import { route } from "./route.svelte";
  import Theme from "./Theme.svelte";

  let { identity, outage, account }: { identity: Whoami; outage?: ApiError; account?: Snippet } = $props();

  const rights = provideRights(untrack(() => rightsOf(identity)));
  const pages = [
    { href: "#/", label: "Map", View: Platform, offered: rights.allApps },
    { href: "#/apps", label: "Apps", View: Apps, offered: true },
    { href: "#/graph", label: "Services", View: Graph, offered: rights.allApps },
    { href: "#/diagnosis", label: "Failures", View: Diagnosis, offered: rights.allApps },
    { href: "#/usage", label: "Usage", View: Usage, offered: rights.allApps },
    { href: "#/members", label: "Members", View: Members, offered: rights.administer },
    { href: "#/nodes", label: "Nodes", View: Nodes, offered: rights.operate },
    { href: "#/health", label: "Health", View: Health, offered: rights.operate },
  ].filter((page) => page.offered);

  // The name goes into paths of the API, so nothing but a name may match.
  const app = $derived(/^\/apps\/([a-z0-9-]+)(\/|$)/.exec(route.path)?.[1]);
  const page = $derived(route.path === "/" ? pages[0] : pages.find(({ href }) => href === `#${route.path}`));
  let main: HTMLElement;

  function onhashchange() {
    // The link that was followed went away with its page.
    requestAnimationFrame(() => document.activeElement === document.body && main?.focus());
  }
</script>

<svelte:window {onhashchange} />
<svelte:head><title>{app ?? page?.label ?? "Not found"} · Atoll</title></svelte:head>

<header>
  <button class="skip" onclick={() => main.focus()}>Skip to content</button>
  <a class="brand row" href="#/"><img src={icon} alt="" width="24" height="24" />Atoll</a>
  <div class="tabs"><Tabs label="Platform" tabs={pages} current={app ? "#/apps" : page?.href} /></div>
  <small>{identity.name} · {identity.role} · {identity.org}</small>
  {@render account?.()}
  <Theme />
</header>

<main class="stack" tabindex="-1" bind:this={main}>
  {#if outage}
    <div class="outage panel">
      <Notice tone="bad" title="Reconnecting. What you see is out of date." text={outage.message} />
    </div>
  {/if}
  {#key app ?? page}
    <svelte:boundary onerror={reportError}>
      {#if app}
        <AppPage {app} />
      {:else if page}
        <h1>{page.label}</h1>
        <page.View />
      {:else}
        <h1>Not found</h1>
        <Empty text="There is no such page, or your token may not see it." />
      {/if}
      {#snippet failed(error)}
        <Notice tone="bad" title="This page failed. Reload it: control may have been upgraded." text={String(error)} />
      {/snippet}
    </svelte:boundary>
  {/key}
</main>

<style>
  header {
    display: flex;
    flex-wrap: wrap;
    align-items: center;
    gap: 0 clamp(12px, 2.5vw, 32px);
    padding: 0 var(--gutter);
    border-bottom: 1px solid var(--line);
    background: var(--surface);
  }
  .brand {
    gap: 8px;
    height: 52px;
    color: inherit;
    font-size: 1.0625rem;
    font-weight: 700;
  }
  .tabs {
    align-self: stretch;
    display: grid;
  }
  small {
    flex: 1 1 0;
    overflow: hidden;
    text-align: right;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .skip {
    position: absolute;
  }
  .skip:not(:focus) {
    top: -100px;
  }
  main {
    padding: 20px var(--gutter) 40px;
    outline: none;
    scroll-margin-top: 120px;
  }
  .outage {
    position: sticky;
    top: 8px;
    z-index: 1;
  }
  @media (width < 960px) {
    .tabs {
      order: 1;
      width: 100%;
    }
  }
</style>
