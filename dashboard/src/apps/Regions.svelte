<script lang="ts">
  import type { ServiceView, Turn } from "../api/types";
  import { count, memory, percent } from "../text/format";
  import RateCells, { RATE_COLUMNS } from "../traffic/RateCells.svelte";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Table, { numeric } from "../ui/Table.svelte";

  let { services, top }: { services: ServiceView[]; top?: Turn } = $props();

  const columns = ["Service", "Region", "Healthy", ...RATE_COLUMNS, ...numeric("In flight", "CPU", "Memory")];
  const rows = $derived(
    services.flatMap(({ service, regions }) =>
      Object.entries(regions).map(([region, counts]) => ({ service, region, ...counts })),
    ),
  );
</script>

<Card
  title="Regions"
  hint="Requests at each region's gateways in the last 2 seconds: without cache hits, and without direct calls between services."
>
  <Table label="Regions" {columns} {rows} empty="No service runs in any region.">
    {#snippet cells({ service, region, healthy, wanted, external })}
      {const now = $derived(top?.services.find((row) => row.service === service && row.region === region))}
      <td><strong>{service}</strong></td>
      <td>{region}</td>
      {#if external}
        <td>
          <Badge state={external.state} />
          {#if external.total}{external.healthy} of {external.total}{/if}
        </td>
      {:else}
        <td class={healthy < wanted ? "warn" : "good"}>
          {healthy} of {wanted}
        </td>
      {/if}
      <RateCells rates={now} />
      <td class="number">{count(now?.in_flight)}</td>
      <td class="number">{percent(now?.cpu)}</td>
      <td class="number">{memory(now?.memory_bytes)}</td>
    {/snippet}
  </Table>
</Card>
