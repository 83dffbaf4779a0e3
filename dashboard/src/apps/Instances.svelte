<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { InstanceView, RevisionView, Turn } from "../api/types";
  import { appLink } from "../shell/route.svelte";
  import { count, memory, percent, shortId } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Table, { numeric } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";

  let { app, instances, top }: { app: string; instances: InstanceView[]; top?: Turn } = $props();

  const columns = [
    "Instance",
    "State",
    "Service",
    "Region",
    "Host",
    "Started",
    ...numeric("Revision", "Restarts", "CPU", "Memory"),
  ];
  const revisions = poll<RevisionView[]>(() => `/v1/revisions?app=${app}`, 5000);
  const rows = $derived(
    instances.toSorted((a, b) => a.service.localeCompare(b.service) || a.region.localeCompare(b.region)),
  );
</script>

<Card title="Instances">
  <Table
    label="Instances"
    {columns}
    {rows}
    key={({ id }) => id}
    empty="No instances. `atoll scale` or `atoll deploy` starts some."
  >
    {#snippet cells(instance)}
      {const load = $derived(top?.instances.find((row) => row.instance === instance.id)?.program)}
      <td class="wrap">
        <a href={appLink(app, "logs", { instance: instance.id })} title="Logs of {instance.id}">
          <code>{shortId(instance.id)}</code>
        </a>
      </td>
      <td>
        <Badge state={instance.asleep ? "asleep" : instance.completed ? "completed" : instance.state} />
        <small>{instance.detail}</small>
      </td>
      <td>{instance.service}</td>
      <td>{instance.region}</td>
      <td>{instance.host}</td>
      <td class="muted"><When ms={instance.started_ms} /></td>
      <td class="number">{count(revisions.data?.find(({ id }) => id === instance.revision)?.number)}</td>
      <td class={["number", { warn: instance.restarts }]}>{count(instance.restarts)}</td>
      <td class="number">{percent(load?.cpu)}</td>
      <td class="number">{memory(load?.memory_bytes)}</td>
    {/snippet}
  </Table>
</Card>
