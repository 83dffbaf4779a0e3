<script lang="ts">
  import type { EventView } from "../api/types";
  import Source from "../deploys/Source.svelte";
  import { appLink } from "../shell/route.svelte";
  import { count, dateTime } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Prose from "../ui/Prose.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import { eventTone } from "./events";
  import { around } from "./range";

  let { app, events }: { app: string; events: EventView[] } = $props();
</script>

<Table
  label="Events"
  columns={withActions(true, ["Time", "Where", "Event", "What happened"])}
  rows={events}
  empty="No events in this period."
>
  {#snippet cells(event)}
    {const { at_ms, instance, deploy } = $derived(event)}
    <td><a href={appLink(app, "history", around(at_ms))} title="Show the hour around it">{dateTime(at_ms)}</a></td>
    <td>{[event.service, event.region].filter(Boolean).join(" in ")}</td>
    <td><Badge state={event.kind} tone={eventTone(event)} /></td>
    <td class="wrap">
      <Prose text={event.message} />
      <Source source={event.source} />
      {#if event.by}<small>by {event.by}</small>{/if}
      {#if event.count > 1}<small>{count(event.count)} times, until {dateTime(event.last_ms)}</small>{/if}
    </td>
    <td class="actions">
      {#if instance}<a href={appLink(app, "logs", { instance })}>Logs</a>{/if}
      {#if deploy}<a href={appLink(app, "deploys", { deploy })}>Deploy</a>{/if}
    </td>
  {/snippet}
</Table>
