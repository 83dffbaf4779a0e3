<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { QuotaUsage, QuotaView } from "../api/types";
  import { bytes, count } from "../text/format";
  import Bar from "../ui/Bar.svelte";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table, { numeric } from "../ui/Table.svelte";

  const QUOTAS: [keyof QuotaUsage, string, typeof count][] = [
    ["apps", "Apps", count],
    ["instances", "Instances at most", count],
    ["memory_bytes", "Memory", bytes],
    ["cpu_millis", "CPUs", (millis) => count(millis && millis / 1000)],
    ["disk_bytes", "Files outside volumes", bytes],
    ["volume_bytes", "Volumes", bytes],
    ["backup_bytes", "Backups", bytes],
    ["domains", "Custom domains", count],
    ["bundle_bytes", "Uploaded files", bytes],
    ["addresses", "Entries of IP lists", count],
  ];

  const resource = poll<QuotaView>(() => "/v1/quotas", 15_000);
</script>

<Card title="Quotas" hint="An operator sets them.">
  <Loaded {resource}>
    {#snippet children({ quotas, used })}
      {#if quotas.requests}<p>Requests to all apps are limited to {quotas.requests}.</p>{/if}
      <Table label="Quotas" columns={["Quota", ...numeric("Used", "Limit")]} rows={QUOTAS} empty="">
        {#snippet cells([name, label, format])}
          {const limit = $derived(quotas[name])}
          <td>
            {label}{#if limit}<Bar share={used[name] / limit} tone={used[name] < limit ? "accent" : "bad"} />{/if}
          </td>
          <td class="number">{format(used[name])}</td>
          <td class="number">{limit == null ? "none" : format(limit)}</td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
