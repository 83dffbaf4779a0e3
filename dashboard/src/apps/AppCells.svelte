<script module lang="ts">
  export const APP_COLUMNS = ["App", "State", "URL", "Last deploy"];
</script>

<script lang="ts">
  import type { DeploySummary, ServiceView } from "../api/types";
  import { appLink } from "../shell/route.svelte";
  import Badge from "../ui/Badge.svelte";
  import External from "../ui/External.svelte";
  import { toneOf } from "../ui/tone";
  import When from "../ui/When.svelte";
  import { stateOf } from "./status";

  let { app, services, deploy }: { app: string; services?: ServiceView[]; deploy?: DeploySummary | null } = $props();
</script>

<td>
  <a href={appLink(app)}><strong>{app}</strong></a>
  <small>{services?.map(({ service }) => service).join(", ")}</small>
</td>
<td>
  {#if services}<Badge state={stateOf({ deploy, services })} />{:else}–{/if}
</td>
<td class="wrap">
  {#each services?.flatMap(({ url }) => url ?? []) ?? [] as url}<div><External {url} /></div>{:else}–{/each}
</td>
<td>
  <When ms={deploy?.started_ms} />
  {#if deploy}<small class={toneOf(deploy.state)}>{deploy.state}</small>{/if}
</td>
