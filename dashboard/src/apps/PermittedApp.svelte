<!-- @component A row for a token that is limited to apps, and so may not list them. -->
<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { AppStatus } from "../api/types";
  import AppCells from "./AppCells.svelte";

  let { app }: { app: string } = $props();

  const resource = poll<AppStatus>(() => `/v1/status/${app}`, 5000);
  const status = $derived(resource.error ? undefined : resource.data);
</script>

<AppCells {app} services={status?.services} deploy={status?.deploy} />
