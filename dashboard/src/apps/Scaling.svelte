<script lang="ts">
  import { mutate, post } from "../api/client";
  import type { Accepted } from "../api/types";
  import Started from "../deploys/Started.svelte";
  import { useRights } from "../shell/rights";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Table, { numeric, withActions } from "../ui/Table.svelte";
  import type { TabProps } from "./status";

  let { app, status }: TabProps = $props();

  const rights = useRights();
  const columns = withActions(rights.change, ["Region", ...numeric("Healthy", "Range")]);
  let accepted = $state.raw<Accepted>();
  let instances = $state<number | null>(null);

  async function scale(service: string, region: string, key: string) {
    accepted = await mutate(
      "PATCH",
      `/v1/apps/${app}/services/${service}/scale`,
      { regions: { [region]: instances } },
      key,
    );
  }
</script>

<Started {accepted} />
{#each status.services as { service, regions } (service)}
  {const rows = $derived(Object.entries(regions).filter(([, { external }]) => !external))}
  <Card title={service}>
    {#snippet actions()}
      {#if rights.change && rows.length}
        <Confirm
          label="Restart"
          question="Restart {app}/{service}?"
          effect="New instances of the same revision replace the present ones. A service with a volume pauses meanwhile."
          change={async (key) => (accepted = await post(`/v1/apps/${app}/restart`, { service }, key))}
        />
      {/if}
    {/snippet}
    <Table
      label="Scale of {service}"
      {columns}
      {rows}
      key={([region]) => region}
      empty="This service has no instances to scale."
    >
      {#snippet cells([region, { healthy, wanted, min, max }])}
        <td>{region}</td>
        <td class={["number", healthy < wanted ? "warn" : "good"]}>{healthy} of {wanted}</td>
        <td class="number">{min} to {max}</td>
        {#if rights.change}
          <td class="actions">
            <Confirm
              label="Scale"
              question="Scale {app}/{service} in {region}"
              effect="The manifest has a minimum of {min} and a maximum of {max}. Leave the number empty to go back to that minimum."
              prepare={() => (instances = wanted)}
              change={(key) => scale(service, region, key)}
            >
              <label>Instances<input type="number" min="0" bind:value={instances} /></label>
            </Confirm>
          </td>
        {/if}
      {/snippet}
    </Table>
  </Card>
{/each}
