<script lang="ts">
  import { Action } from "../api/action.svelte";
  import { get, remove, segment } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { DomainCheck, DomainTaken, DomainView } from "../api/types";
  import type { TabProps } from "../apps/status";
  import { useRights } from "../shell/rights";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import External from "../ui/External.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import AddDomain from "./AddDomain.svelte";
  import DnsRecords from "./DnsRecords.svelte";

  let { app, status }: TabProps = $props();

  const domains = poll<DomainView[]>(() => `/v1/domains?app=${app}`, 3000);
  const rights = useRights();
  const dns = new Action<DomainCheck | DomainTaken>();
  const services = $derived(status.services.filter((service) => service.public).map(({ service }) => service));
</script>

<Card title="Domains and certificates">
  {#snippet actions()}{#if rights.changeOrg && services.length}<AddDomain
        {app}
        {services}
        onadd={(added) => dns.set(added)}
      />{/if}{/snippet}
  <Loaded resource={domains}>
    {#snippet children(rows)}
      <Table
        label="Domains"
        columns={withActions(rights.allApps, ["Domain", "Service", "State", "Certificate", "Expires", "Renewal"])}
        key={({ domain }) => domain}
        {rows}
        empty="No domains. A service with `public = true` gets one."
      >
        {#snippet cells(domain)}
          <td class="wrap"><External url={domain.url} /></td>
          <td>{domain.service}</td>
          <td>
            <Badge state={domain.served ? "served" : "pending"} />
            {#if !domain.proven}
              <small>Waits for DNS records</small>
            {:else if domain.edges_behind.length}
              <small>Waits for {domain.edges_behind.join(", ")}</small>
            {/if}
          </td>
          <td class="wrap">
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
          {#if rights.allApps}
            <td class="actions">
              {#if domain.own}
                {const path = $derived(`/v1/domains/${segment(domain.domain)}`)}
                <button onclick={() => dns.run(() => get(`${path}/check`))}>Check DNS</button>
                {#if rights.changeOrg}
                  <Confirm
                    danger
                    label="Remove"
                    question="Remove {domain.domain}?"
                    effect="Edges stop serving it, and its certificate is deleted."
                    change={(key) => remove(path, key).then(() => dns.set(undefined))}
                  />
                {/if}
              {/if}
            </td>
          {/if}
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
{#if dns.busy || dns.data || dns.error}
  <Reveal><Loaded resource={dns}>{#snippet children(result)}<DnsRecords {result} />{/snippet}</Loaded></Reveal>
{/if}
