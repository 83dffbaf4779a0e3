<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { ReleaseView } from "../api/types";
  import type { TabProps } from "../apps/status";
  import JobOutput from "../jobs/JobOutput.svelte";
  import JobTable from "../jobs/JobTable.svelte";
  import { route } from "../shell/route.svelte";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import DeployList from "./DeployList.svelte";
  import DeployLog from "./DeployLog.svelte";
  import Progress from "./Progress.svelte";
  import ReleaseCard from "./ReleaseCard.svelte";
  import Revisions from "./Revisions.svelte";

  let { app, status }: TabProps = $props();

  const resource = poll<ReleaseView[]>(() => `/v1/releases?app=${app}`, 2000);
</script>

{#if route.query.deploy}
  <DeployLog {app} id={route.query.deploy} />
{:else}
  {#if status.deploy}<Progress {app} deploy={status.deploy} />{/if}
  <Loaded {resource}>
    {#snippet children(releases)}
      {#each releases as release (`${release.service} ${release.number}`)}<ReleaseCard {release} />{/each}
      <Revisions {app} {releases} />
    {/snippet}
  </Loaded>
  <DeployList {app} />
  <Card title="Builds"><JobTable {app} builds /></Card>
  <JobOutput />
{/if}
