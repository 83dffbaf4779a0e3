<script lang="ts">
  import type { ConnectionEdge } from "../api/types";
  import { bytes, count } from "../text/format";
  import Table, { numeric } from "../ui/Table.svelte";

  let { links }: { links: ConnectionEdge[] } = $props();
</script>

<Table
  label="Connections"
  columns={[
    "Caller",
    "Destination",
    "Protocol",
    ...numeric("Active", "Opened", "Refused", "Failed", "Sent", "Received"),
  ]}
  rows={links}
  key={({ caller, destination, protocol }) => `${caller} ${destination} ${protocol}`}
  empty="No connections."
>
  {#snippet cells(link)}
    <td>{link.caller}</td>
    <td class="wrap">{link.destination}</td>
    <td>{link.protocol.toUpperCase()}</td>
    <td class="number">{count(link.active)}</td>
    <td class="number">{count(link.opened)}</td>
    <td class={["number", { bad: link.refused }]}>{count(link.refused)}</td>
    <td class={["number", { bad: link.failed }]}>{count(link.failed)}</td>
    <td class="number">{bytes(link.sent_bytes)}</td>
    <td class="number">{bytes(link.received_bytes)}</td>
  {/snippet}
</Table>
