<script lang="ts">
  import { post } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { BackupView, VolumesView } from "../api/types";
  import { useRights } from "../shell/rights";
  import { bytes, count, dateTime } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Select from "../ui/Select.svelte";
  import Table, { numeric, withActions } from "../ui/Table.svelte";
  import type { VolumeTask } from "./outcome";

  let { app, services, onstart }: { app: string; services: string[]; onstart: (task: VolumeTask) => void } = $props();

  const rights = useRights();
  const resource = poll<BackupView[]>(() => `/v1/backups?app=${app}`, 2000);

  async function create(key: string, field: (name: string) => string) {
    onstart({ backup: await post(`/v1/apps/${app}/services/${field("service")}/backups`, undefined, key) });
  }

  async function restore(id: string, key: string) {
    onstart({ attach: (await post<VolumesView>(`/v1/backups/${id}/restore`, undefined, key)).id });
  }
</script>

<Card title="Backups">
  {#snippet actions()}
    {#if rights.change && services.length}
      <Confirm
        label="Back up"
        question="Back up now?"
        effect="The service keeps running. If it has as many backups as it keeps, the oldest is removed."
        change={create}
      >
        <Select label="Service" name="service" options={services} />
      </Confirm>
    {/if}
  {/snippet}
  <Loaded {resource}>
    {#snippet children(backups)}
      <Table
        label="Backups"
        columns={withActions(rights.changeOrg, ["Made", "Service", ...numeric("Files", "Size")])}
        rows={backups.toSorted((a, b) => b.created_ms - a.created_ms)}
        key={({ id }) => id}
        empty="No backups."
      >
        {#snippet cells(backup)}
          <td class="wrap">{dateTime(backup.created_ms)}<small>{backup.id.slice(0, 8)}</small></td>
          <td class="wrap">
            {backup.service} in {backup.region}
            {#if backup.warning}<small>May be inconsistent: {backup.warning}</small>{/if}
          </td>
          <td class="number">{count(backup.files)}</td>
          <td class="number">{bytes(backup.bytes)}</td>
          {#if rights.changeOrg}
            <td class="actions">
              <Confirm
                danger
                label="Restore"
                question="Restore {app}/{backup.service} to {dateTime(backup.created_ms)}?"
                effect="The instance stops, and a new one starts with the backup's data. Requests fail in between. The present volumes are kept as `replaced`."
                change={(key) => restore(backup.id, key)}
              />
            </td>
          {/if}
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
