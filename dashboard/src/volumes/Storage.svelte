<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { VolumesView } from "../api/types";
  import type { TabProps } from "../apps/status";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import Backups from "./Backups.svelte";
  import { outcomeOf, type VolumeTask } from "./outcome";
  import Volumes from "./Volumes.svelte";

  let { app, status }: TabProps = $props();

  const resource = poll<VolumesView[]>(() => `/v1/volumes?app=${app}`, 1500);
  let task = $state.raw<VolumeTask>();
  const onstart = (started?: VolumeTask) => (task = started);
</script>

<Loaded {resource}>
  {#snippet children(volumes)}
    {#if task}{#key task}<Reveal><Notice {...outcomeOf(task, volumes, status.instances)} /></Reveal>{/key}{/if}
    <Volumes {volumes} {onstart} />
    <Backups {app} services={volumes.map(({ service }) => service)} {onstart} />
  {/snippet}
</Loaded>
