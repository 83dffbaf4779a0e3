<script lang="ts">
  import { post, remove } from "../api/client";
  import type { VolumesView } from "../api/types";
  import { useRights } from "../shell/rights";
  import { shortId } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import type { VolumeTask } from "./outcome";

  let { volumes, onstart }: { volumes: VolumesView[]; onstart: (task?: VolumeTask) => void } = $props();

  const { changeOrg } = useRights();
</script>

<Card title="Volumes" hint="Each instance has its own, on its host.">
  <Table
    label="Volumes"
    columns={withActions(changeOrg, ["Volumes", "State", "Host", "Last backup"])}
    rows={volumes}
    key={({ id }) => id}
    empty="No volumes. Add `[[service.NAME.volume]]` to `atoll.toml`, or a database with `atoll add`."
  >
    {#snippet cells(set)}
      {const { id, app, service, state } = $derived(set)}
      <td class="wrap"><strong>{service}</strong>: {set.volumes.join(", ")}<small title={id}>{shortId(id)}</small></td>
      <td><Badge {state} /><small>{set.detail}</small></td>
      <td>{set.host}</td>
      <td><When ms={set.backup_ms} /><small class="bad">{set.backup_failure}</small></td>
      {#if changeOrg}
        <td class="actions">
          {#if ["replaced", "free", "outdated"].includes(state)}
            <Confirm
              label="Use"
              question="Run {app}/{service} with these volumes?"
              effect={state === "outdated"
                ? "The instance starts without the writes that only the newer backup has."
                : "An instance stops, and a new one starts with this data. Requests fail in between. Its present volumes are kept."}
              change={(key) => post(`/v1/volumes/${id}/use`, undefined, key).then(() => onstart({ attach: id }))}
            />
          {/if}
          {#if ["replaced", "free", "restoring"].includes(state)}
            <Confirm
              danger
              label="Remove"
              question="Remove the volumes {shortId(id)}?"
              effect="Their data is deleted from {set.host} for good. Their backups stay."
              phrase="{app}/{service}"
              change={(key) => remove(`/v1/volumes/${id}`, key).then(() => onstart())}
            />
          {/if}
        </td>
      {/if}
    {/snippet}
  </Table>
</Card>
