<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { UndeployedApp } from "../api/types";
  import { appLink } from "../shell/route.svelte";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Table from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import { stateOfUndeployed } from "./status";

  const resource = poll<UndeployedApp[]>(() => "/v1/undeployed-apps", 5000);
</script>

{#if resource.data?.length}
  <Card
    title="Not deployed"
    hint="Apps whose first build or deploy has not succeeded. Without a source, they are listed for a day."
  >
    <Table
      label="Not deployed"
      columns={["App", "State", "Started"]}
      rows={resource.data}
      key={({ app }) => app}
      empty=""
    >
      {#snippet cells(row)}
        <td><a href={appLink(row.app)}><strong>{row.app}</strong></a></td>
        <td><Badge state={stateOfUndeployed(row)} /></td>
        <td><When ms={row.deploy?.started_ms ?? row.build?.created_ms} /></td>
      {/snippet}
    </Table>
  </Card>
{/if}
