<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { DomainView } from "../api/types";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import External from "../ui/External.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table from "../ui/Table.svelte";
  import When from "../ui/When.svelte";

  let { app }: { app: string } = $props();

  const domains = poll<DomainView[]>(() => `/v1/domains?app=${app}`, 5000);
</script>

<Card title="Domains and certificates">
  <Loaded resource={domains}>
    {#snippet children(rows)}
      <Table
        label="Domains"
        columns={["Domain", "Service", "State", "Certificate", "Expires", "Renewal"]}
        {rows}
        empty="No domains. A service with `public = true` gets one, and `atoll domains add` adds your own."
      >
        {#snippet cells(domain)}
          <td><External url={domain.url} /></td>
          <td>{domain.service}</td>
          <td>
            <Badge state={domain.served ? "served" : "pending"} />
            {#if !domain.proven}
              <small>Waits for DNS records: <code>atoll domains check {domain.domain}</code></small>
            {:else if domain.edges_behind.length}
              <small>Waits for {domain.edges_behind.join(", ")}</small>
            {/if}
          </td>
          <td>
            <Badge state={domain.certificate_state} />
            <small class={{ bad: domain.certificate_error }}>
              {domain.certificate_error ?? domain.certificate_issuer}
            </small>
          </td>
          <td><When ms={domain.certificate_not_after_ms} /></td>
          <td>
            {domain.managed ? "automatic" : "by upload"}
            {#if domain.certificate_next_ms}
              <small><When ms={domain.certificate_next_ms} /></small>
            {/if}
          </td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
