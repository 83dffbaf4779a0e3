<script lang="ts">
  import { mutate, segment } from "../api/client";
  import type { DomainTaken, DomainWish } from "../api/types";
  import Confirm from "../ui/Confirm.svelte";
  import Select from "../ui/Select.svelte";

  let { app, services, onadd }: { app: string; services: string[]; onadd: (domain: DomainTaken) => void } = $props();

  let uploads = $state(false);

  async function change(key: string, field: (name: string) => string) {
    const pem = uploads ? { certificate_pem: field("certificate"), key_pem: field("key") } : {};
    const body: DomainWish = { app, service: field("service"), ...pem };
    onadd(await mutate("PUT", `/v1/domains/${segment(field("domain"))}`, body, key));
  }
</script>

<Confirm
  primary
  label="Add domain"
  question="Add a domain to {app}"
  effect="You then get the DNS records to set. The domain stays through deploys. Adding it again replaces its certificate."
  {change}
>
  <label>Domain<input name="domain" required placeholder="www.example.com" /></label>
  <Select label="Service" name="service" options={services} />
  <label><input type="checkbox" bind:checked={uploads} />Use my own certificate, not an automatic one</label>
  {#if uploads}
    <label>Certificate chain (PEM)<textarea name="certificate" required rows="3"></textarea></label>
    <label>Private key (PEM)<textarea name="key" required rows="3"></textarea></label>
  {/if}
</Confirm>
