<script lang="ts">
  import { withQuery } from "../api/client";
  import Headline from "../traffic/Headline.svelte";
  import { pollTraffic } from "../traffic/poll";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table from "../ui/Table.svelte";
  import Flows from "./Flows.svelte";
  import WorldMap from "./WorldMap.svelte";

  const resource = pollTraffic();
</script>

<Loaded {resource}>
  {#snippet children(traffic)}
    <Headline {traffic} />
    <WorldMap {traffic} />
    <div class="columns">
      <Card title="Sites">
        <Table
          label="Sites"
          columns={["Site", "Health", "Region", "Roles"]}
          rows={traffic.sites}
          empty="No node has joined yet."
        >
          {#snippet cells({ site, health, region, has_edge, has_gateway })}
            <td>{site}</td>
            <td><Badge state={health} /></td>
            <td><a href={withQuery("#/diagnosis", { region })} title="Diagnose this region">{region}</a></td>
            <td class="muted">{[has_edge && "edge", has_gateway && "gateway"].filter(Boolean).join(", ")}</td>
          {/snippet}
        </Table>
      </Card>
      <Flows flows={traffic.flows} />
    </div>
  {/snippet}
</Loaded>
