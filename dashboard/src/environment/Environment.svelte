<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { AppDetail } from "../api/types";
  import { specsOf } from "../apps/spec";
  import Started from "../deploys/Started.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import AppVariables from "./AppVariables.svelte";
  import Secrets from "./Secrets.svelte";
  import Variables from "./Variables.svelte";

  let { app }: { app: string } = $props();

  const resource = poll<AppDetail>(() => `/v1/apps/${app}`, 5000);
  let accepted = $state.raw<{ deploy: string }>();
  const ondeploy = (started: typeof accepted) => (accepted = started);
</script>

<Started {accepted} />
<AppVariables {app} {ondeploy} />
<Loaded {resource}>
  {#each specsOf(resource.data) as [service, spec] (service)}
    {#if spec.run.length || spec.image}<Variables {app} {service} {spec} {ondeploy} />{/if}
  {/each}
</Loaded>
<Secrets {app} {ondeploy} />
