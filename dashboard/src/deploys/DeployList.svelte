<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { DeployStatus } from "../api/types";
  import { route } from "../shell/route.svelte";
  import { duration } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table, { numeric } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import Source from "./Source.svelte";

  let { app }: { app: string } = $props();

  const resource = poll<DeployStatus[]>(() => `/v1/apps/${app}/deploys`, 5000);
</script>

<Card title="Deploys" hint="Restarts, rollbacks and changes of settings are deploys too. Choose one for its log.">
  <Loaded {resource}>
    {#snippet children(rows)}
      <Table
        label="Deploys"
        columns={["Started", "State", "By", "Commit", ...numeric("Took")]}
        {rows}
        key={({ id }) => id}
        empty="No deploys."
      >
        {#snippet cells({ id, state, by, source, started_ms, ended_ms })}
          <td><a href={route.with({ deploy: id })}><When ms={started_ms} /></a></td>
          <td><Badge {state} /></td>
          <td>{by}</td>
          <td class="wrap"><Source {source} /></td>
          <td class="number">{duration(ended_ms && ended_ms - started_ms)}</td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
