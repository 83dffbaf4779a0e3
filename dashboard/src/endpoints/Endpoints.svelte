<script lang="ts">
  import { Action } from "../api/action.svelte";
  import { download, withQuery } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { EndpointView } from "../api/types";
  import { servicesOf, type TabProps } from "../apps/status";
  import { route } from "../shell/route.svelte";
  import { count, duration, percent, plural, rate } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Filter from "../ui/Filter.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import Table, { numeric } from "../ui/Table.svelte";
  import Histogram from "./Histogram.svelte";

  let { app, status }: TabProps = $props();

  const columns = ["Endpoint", ...numeric("Requests", "Rate", "4xx", "Errors", "p50", "p90", "p99"), "Latency"];
  const { service, caller, hours } = $derived(route.query);
  const resource = poll<{ endpoints: EndpointView[] }>(
    () => withQuery(`/v1/apps/${app}/endpoints`, { service, caller, hours }),
    5000,
  );
  const endpoints = $derived(resource.data?.endpoints ?? []);
  let search = $state("");
  const rows = $derived(
    endpoints
      .filter(({ path }) => path.includes(search.trim()))
      .sort((a, b) => b.unusual.length - a.unusual.length || b.requests - a.requests),
  );

  const saving = new Action<void>();
  const save = () =>
    saving.run(() => download(withQuery(`/v1/apps/${app}/openapi`, { service }), `${app}.openapi.json`));
</script>

<div class="fields">
  <Filter label="Service" name="service" options={servicesOf(status)} />
  <Filter label="Caller" name="caller" options={endpoints.flatMap(({ callers }) => callers).sort()} />
  <Filter
    label="Period"
    name="hours"
    unset="24 hours"
    options={["1", "6", "72", "168"]}
    format={(hours) => plural(Number(hours), "hour")}
  />
  <label class="grow">Paths that contain<input type="search" bind:value={search} /></label>
</div>
<Card
  title="Endpoints"
  hint="Found from traffic. Unusual ones, compared with the same hour of earlier days, come first."
>
  {#snippet actions()}<button disabled={!endpoints.length} onclick={save}>Download OpenAPI</button>{/snippet}
  {#if saving.error}<Notice tone="bad" text={saving.error.message} />{/if}
  <Loaded {resource}>
    <Table
      label="Endpoints"
      {columns}
      {rows}
      key={({ service, method, path }) => `${service} ${method} ${path}`}
      empty="No such requests in this period. An endpoint appears soon after its first request."
    >
      {#snippet cells(endpoint)}
        <td class="wrap">
          {#if endpoint.method === "CONNECT"}<strong class="accent">Connections</strong>{:else}<code>
              <strong class="accent">{endpoint.method}</strong>
              {endpoint.path}
            </code>{/if}
          {#if endpoint.unusual.length}<Badge state="unusual" />{/if}
          <small>{endpoint.callers.join(", ")} → {endpoint.service}</small>
          {#each endpoint.unusual as { detail }}<small class="warn">{detail}</small>{/each}
        </td>
        <td class="number">{count(endpoint.requests)}</td>
        <td class="number">{rate(endpoint.requests_per_s)}</td>
        <td class="number">{percent(endpoint.client_errors / endpoint.requests)}</td>
        <td class={["number", { bad: endpoint.failures }]}>{percent(endpoint.failures / endpoint.requests)}</td>
        {#each [endpoint.p50_ms, endpoint.p90_ms, endpoint.p99_ms] as ms}<td class="number">{duration(ms)}</td>{/each}
        <td><Histogram latency={endpoint.latency} /></td>
      {/snippet}
    </Table>
  </Loaded>
</Card>
