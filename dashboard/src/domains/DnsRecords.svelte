<!-- @component The records that a domain needs and, after a check, what is wrong with its DNS. -->
<script lang="ts">
  import type { DomainCheck, DomainTaken } from "../api/types";
  import Card from "../ui/Card.svelte";
  import Notice from "../ui/Notice.svelte";
  import Table from "../ui/Table.svelte";

  let { result }: { result: DomainCheck | DomainTaken } = $props();
</script>

<Card title="DNS records for {result.domain}" hint="Set these at your DNS provider.">
  {#if "leads_here" in result}
    <Notice tone={result.problem ? "warn" : "good"} text={result.problem ?? "The check has found nothing to change."} />
  {/if}
  <Table label="DNS records" columns={["Name", "Type", "Value"]} rows={result.records} empty="No records to set.">
    {#snippet cells({ name, type, value })}
      <td class="wrap"><code>{name}</code></td>
      <td>{type}</td>
      <td class="wrap"><code>{value}</code></td>
    {/snippet}
  </Table>
</Card>
