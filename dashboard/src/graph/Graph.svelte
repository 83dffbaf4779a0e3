<script lang="ts">
  import { clock, count } from "../text/format";
  import { pollTraffic } from "../traffic/poll";
  import RateCells, { RATE_COLUMNS } from "../traffic/RateCells.svelte";
  import { busiest } from "../traffic/rates";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table from "../ui/Table.svelte";
  import { callKey, isStream, joinCalls, source, target } from "./calls";
  import Connections from "./Connections.svelte";
  import Drawing from "./Drawing.svelte";
  import { useEndpointsLink } from "./links";

  const DRAWN_MAX = 40;

  let { app }: { app?: string } = $props();

  const traffic = pollTraffic(() => app);
  const link = useEndpointsLink();
  let search = $state("");
</script>

<Card title="Who calls whom" hint="The last 10 seconds. Choose a service or a rate to see its endpoints.">
  {#snippet actions()}
    <input type="search" aria-label="Find a service" placeholder="Find a service" bind:value={search} />
  {/snippet}
  <Loaded resource={traffic}>
    {#snippet children({ graph, connections, connections_since_ms })}
      {const calls = $derived(
        joinCalls(graph, connections).filter((call) =>
          callKey(call).toLowerCase().includes(search.trim().toLowerCase()),
        ),
      )}
      {const links = $derived(calls.flatMap((call) => call.connections ?? []))}
      {const requests = $derived(calls.filter((call) => !isStream(call)))}
      {#if calls.length > DRAWN_MAX}
        <small>The {DRAWN_MAX} busiest of {count(calls.length)} are drawn. The table has all.</small>
      {/if}
      {#if calls.length}<Drawing calls={busiest(calls, DRAWN_MAX)} />{/if}
      {#if requests.length || !links.length}
        <Table
          label="Calls"
          columns={["Caller", "Service", ...RATE_COLUMNS]}
          rows={requests}
          key={callKey}
          empty={search
            ? "No service matches."
            : "No calls in the last hour. A service appears here with its first request."}
        >
          {#snippet cells(call)}
            <td>{source(call)}</td>
            <td><a href={link(target(call), call.caller ?? "public")}>{target(call)}</a></td>
            <RateCells rates={call} />
          {/snippet}
        </Table>
      {/if}
      {#if links.length}
        <small>Connections and bytes since {clock(connections_since_ms)}, as the caller sees them.</small>
        <Connections {links} />
      {/if}
    {/snippet}
  </Loaded>
</Card>
