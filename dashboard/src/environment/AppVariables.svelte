<script lang="ts">
  import { mutate } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { SecretView, VariablesRequest, VariablesResponse } from "../api/types";
  import { useRights } from "../shell/rights";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";

  interface Props {
    app: string;
    ondeploy: (accepted?: { deploy: string }) => void;
    isDeployed?: boolean;
  }

  let { app, ondeploy, isDeployed = true }: Props = $props();

  const rights = useRights();
  const resource = poll<SecretView[]>(() => `/v1/apps/${app}/secrets`, 5000);

  async function edit(request: VariablesRequest, key: string): Promise<void> {
    const response = await mutate<VariablesResponse>("PATCH", `/v1/apps/${app}/variables`, request, key);
    ondeploy(response.deploy ?? undefined);
  }
</script>

{#snippet setter(label: string, name = "")}
  <Confirm
    {label}
    submit={isDeployed ? "Save and deploy" : "Save"}
    question="Set a variable of {app}"
    effect="The services that get it restart. It overrides the manifest's variable of this name, also in later deploys."
    change={(key, field) => edit({ set: { [field("name")]: field("value") } }, key)}
  >
    <label>Name<input name="name" required defaultValue={name} readonly={!!name} /></label>
    <label>Value<textarea name="value" rows="3"></textarea></label>
  </Confirm>
{/snippet}

<Card
  title="App variables"
  hint="They outlast deploys, and reach all services but databases. Values are never shown again."
>
  {#snippet actions()}{#if rights.change}{@render setter("Set variable")}
      <Confirm
        label="Paste .env"
        submit={isDeployed ? "Save and deploy" : "Save"}
        question="Set variables of {app}"
        effect="Other variables stay. Empty values are skipped, and so are the platform's own variables, such as `PORT`."
        change={(key, field) => edit({ dotenv: field("dotenv") }, key)}
      >
        <label>Lines of NAME=value<textarea name="dotenv" required rows="8"></textarea></label>
      </Confirm>{/if}{/snippet}
  <Loaded {resource}>
    {#snippet children(rows)}
      <Table
        label="App variables"
        columns={withActions(rights.change, ["Name", "Used by", "Set"])}
        rows={rows.flatMap((row) => (row.variable ? [{ ...row, name: row.variable }] : []))}
        key={({ name }) => name}
        empty="No variables besides the manifest's."
      >
        {#snippet cells({ name, used_by, set_ms, by })}
          <td><code><strong>{name}</strong></code></td>
          <td>{used_by.join(", ") || "no service"}</td>
          <td><When ms={set_ms} /><small>{by}</small></td>
          {#if rights.change}
            <td class="actions">
              {@render setter("Change", name)}
              <Confirm
                danger
                label="Unset"
                question="Unset {name}?"
                effect="The services that get it restart without it. Its value stays among the secrets, for rollbacks."
                change={(key) => edit({ unset: [name] }, key)}
              />
            </td>
          {/if}
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
