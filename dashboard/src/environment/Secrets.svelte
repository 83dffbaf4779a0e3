<script lang="ts">
  import { mutate, remove, segment } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { SecretAnswer, SecretView } from "../api/types";
  import { useRights } from "../shell/rights";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";

  let { app, ondeploy }: { app: string; ondeploy: (accepted?: { deploy: string }) => void } = $props();

  const rights = useRights();
  const path = $derived(`/v1/apps/${app}/secrets`);
  const resource = poll<SecretView[]>(() => path, 5000);
  let result = $state("");

  function report(what: string, { name, restarts }: SecretAnswer) {
    const deploy = restarts[app];
    result = `\`${name}\` is ${what}.${deploy ? "" : " No instance was restarted."}`;
    ondeploy(deploy ? { deploy } : undefined);
  }

  async function set(key: string, field: (name: string) => string) {
    const body = { value: field("value"), restart: !!field("restart") };
    report("stored", await mutate("PUT", `${path}/${segment(field("name"))}`, body, key));
  }
</script>

{#snippet setter(label: string, name = "")}
  <Confirm
    {label}
    submit="Save"
    question="Set a secret of {app}"
    effect="An earlier value of this name is lost. A service gets the secret through a variable of the kind Secret."
    prepare={() => (result = "")}
    change={set}
  >
    <label>Name<input name="name" required defaultValue={name} readonly={!!name} /></label>
    <label>Value<textarea name="value" required rows="3"></textarea></label>
    <label><input name="restart" type="checkbox" checked />Restart the services that use it</label>
  </Confirm>
{/snippet}

<Card title="Secrets" hint="The app's own, which override the organization's. Values are never shown again.">
  {#snippet actions()}{#if rights.change}{@render setter("Set secret")}{/if}{/snippet}
  {#if result}<Notice tone="muted" text={result} />{/if}
  <Loaded {resource}>
    {#snippet children(rows)}
      <Table
        label="Secrets"
        columns={withActions(rights.change, ["Name", "Used by", "Set"])}
        rows={rows.filter((row) => !row.variable)}
        key={({ name }) => name}
        empty="No secrets."
      >
        {#snippet cells({ name, version, used_by, set_ms, by })}
          <td><code><strong>{name}</strong></code><small>version {version}</small></td>
          <td>{used_by.join(", ") || "no service"}</td>
          <td><When ms={set_ms} /><small>{by}</small></td>
          {#if rights.change}
            <td class="actions">
              {@render setter("Replace", name)}
              <Confirm
                danger
                label="Remove"
                question="Remove the secret {name}?"
                effect="Its value is lost. Services that use it restart with the organization's secret of that name."
                change={async (key) => report("removed", await remove(`${path}/${name}`, key))}
              />
            </td>
          {/if}
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
