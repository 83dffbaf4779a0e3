<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { AppSummary, ServiceView, TrafficView } from "../api/types";
  import { useRights } from "../shell/rights";
  import NewApp from "../sources/NewApp.svelte";
  import { plural } from "../text/format";
  import RateCells, { RATE_COLUMNS } from "../traffic/RateCells.svelte";
  import { combine } from "../traffic/rates";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table from "../ui/Table.svelte";
  import AppCells, { APP_COLUMNS } from "./AppCells.svelte";
  import PermittedApp from "./PermittedApp.svelte";
  import UndeployedApps from "./UndeployedApps.svelte";

  const rights = useRights();
  const listed = poll<AppSummary[]>(() => (rights.allApps ? "/v1/apps" : undefined), 5000);
  const services = poll<ServiceView[]>(() => (rights.allApps ? "/v1/services" : undefined), 5000);
  const servicesByApp = $derived(
    services.data && !services.error ? Map.groupBy(services.data, ({ app }) => app) : undefined,
  );
  const traffic = poll<TrafficView>(() => (rights.allApps ? "/v1/traffic" : undefined), 2000);
  const publicCalls = $derived(
    Map.groupBy(traffic.data?.graph.filter((call) => !call.caller) ?? [], (call) => call.app),
  );
  let search = $state("");
</script>

{#if rights.allApps}
  <Loaded resource={listed}>
    {#snippet children(apps)}
      <Card
        title={plural(apps.length, "app")}
        hint="Public requests of the last 10 seconds; latency of each app's slowest service."
      >
        {#snippet actions()}
          <input type="search" aria-label="Find an app" placeholder="Find an app" bind:value={search} />
          {#if rights.change}<NewApp />{/if}
        {/snippet}
        {#key search}
          <Table
            label="Apps"
            columns={[...APP_COLUMNS, ...RATE_COLUMNS]}
            rows={apps.filter(({ app }) => app.includes(search.trim().toLowerCase()))}
            key={({ app }) => app}
            empty={search
              ? "No app matches."
              : "No apps yet. Create one here, or run `atoll launch` in your project's folder."}
          >
            {#snippet cells({ app, last_deploy })}
              <AppCells {app} services={servicesByApp && (servicesByApp.get(app) ?? [])} deploy={last_deploy} />
              <RateCells rates={traffic.data && combine(publicCalls.get(app) ?? [])} />
            {/snippet}
          </Table>
        {/key}
      </Card>
    {/snippet}
  </Loaded>
  <UndeployedApps />
{:else}
  <Card title={plural(rights.apps.length, "app")} hint="Your token is limited to these.">
    <Table label="Apps" columns={APP_COLUMNS} rows={rights.apps} key={(app) => app} empty="">
      {#snippet cells(app)}<PermittedApp {app} />{/snippet}
    </Table>
  </Card>
{/if}
