<!-- @component The page of an app that has never run: why that is, and the settings that its next deploy gets. -->
<script lang="ts">
  import type { UndeployedApp } from "../api/types";
  import Progress from "../deploys/Progress.svelte";
  import AppVariables from "../environment/AppVariables.svelte";
  import Secrets from "../environment/Secrets.svelte";
  import JobOutput from "../jobs/JobOutput.svelte";
  import JobTable from "../jobs/JobTable.svelte";
  import { useRights } from "../shell/rights";
  import SourceCard from "../sources/SourceCard.svelte";
  import Card from "../ui/Card.svelte";
  import Notice from "../ui/Notice.svelte";
  import Delete from "./Delete.svelte";

  let { undeployed }: { undeployed: UndeployedApp } = $props();

  const rights = useRights();
  const { app, build, deploy } = $derived(undeployed);
  const ondeploy = () => undefined;
</script>

<Notice tone="warn" text="This app is not deployed. Its variables and secrets apply at its next deploy." />
<SourceCard {app} />
{#if deploy}<Progress {app} {deploy} />{/if}
<JobOutput fallback={build?.id} />
<Card title="Builds"><JobTable {app} builds /></Card>
<AppVariables {app} {ondeploy} isDeployed={false} />
<Secrets {app} {ondeploy} />
{#if rights.change}<Delete {app} collection="undeployed-apps" />{/if}
