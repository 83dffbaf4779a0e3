<script lang="ts">
  import { withQuery } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { UsageView } from "../api/types";
  import { sum } from "../lists";
  import { route } from "../shell/route.svelte";
  import { bytes, count, decimal } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Filter from "../ui/Filter.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table, { numeric } from "../ui/Table.svelte";
  import Quotas from "./Quotas.svelte";

  const GIB_HOUR = 2 ** 30 * 3600;
  const FIGURES: [string, (day: UsageView) => number, typeof count][] = [
    ["Requests", (day) => day.requests, count],
    ["Received", (day) => day.received_bytes, bytes],
    ["Sent", (day) => day.sent_bytes, bytes],
    ["CPU hours", (day) => day.cpu_ms / 3_600_000, decimal],
    ["Memory, GiB h", (day) => day.memory_byte_seconds / GIB_HOUR, decimal],
    ["Volumes, GiB h", (day) => day.storage_byte_seconds / GIB_HOUR, decimal],
  ];

  const today = new Date();
  const date = (monthsAgo: number, day: number) =>
    new Date(Date.UTC(today.getUTCFullYear(), today.getUTCMonth() - monthsAgo, day)).toJSON()?.slice(0, 10);
  const monthsAgo = $derived(Number(route.query.months) || 0);
  const byDay = $derived(route.query.by === "day");
  const resource = poll<UsageView[]>(
    () => withQuery("/v1/usage", { from: date(monthsAgo, 1), to: date(monthsAgo - 1, 0) }),
    15_000,
  );
</script>

<Card title="Metered usage" hint="Days and months are in UTC.">
  {#snippet actions()}<div class="fields">
      <Filter
        label="Month"
        name="months"
        unset="This month"
        options={["1", "2", "3"]}
        format={(months) => date(Number(months), 1)?.slice(0, 7)}
      />
      <Filter label="By" name="by" unset="app" options={["day"]} />
    </div>{/snippet}
  <Loaded {resource}>
    {#snippet children(usage)}
      {const groups = $derived([...Map.groupBy(usage, ({ day, app }) => (byDay ? day : app))])}
      <Table
        label="Usage"
        columns={[byDay ? "Day" : "App", ...numeric(...FIGURES.map(([title]) => title))]}
        rows={groups.length > 1 ? [["Total", usage] as const, ...groups] : groups}
        empty="Nothing has been recorded in this month."
      >
        {#snippet cells([name, days])}
          <td class="wrap"><strong>{name}</strong></td>
          {#each FIGURES as [, pick, format]}<td class="number">{format(sum(days, pick))}</td>{/each}
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
<Quotas />
