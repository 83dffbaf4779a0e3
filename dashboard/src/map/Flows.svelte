<script lang="ts">
  import type { Flow } from "../api/types";
  import RateCells, { RATE_COLUMNS } from "../traffic/RateCells.svelte";
  import Card from "../ui/Card.svelte";
  import Table from "../ui/Table.svelte";
  import { viaRelay } from "./layout";

  let { flows }: { flows: Flow[] } = $props();
</script>

<Card title="Flows">
  <Table
    label="Flows"
    columns={["Arrive at", "Answered by", ...RATE_COLUMNS]}
    rows={flows}
    empty="No requests in the last 10 seconds."
  >
    {#snippet cells(flow)}
      <td>{flow.site}</td>
      <td class={{ muted: !flow.region }}>{flow.region ?? "the edge"}{viaRelay(flow)}</td>
      <RateCells rates={flow} />
    {/snippet}
  </Table>
</Card>
