<script lang="ts">
  import { ApiError } from "../api/client";
  import type { Accepted, ServiceSpec } from "../api/types";
  import { editService, readSpec, specsOf, type SpecSnapshot } from "../apps/spec";
  import { useRights } from "../shell/rights";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import { removeVariable, setVariable, variablesOf, type Variable } from "./variables";

  const KINDS = { text: "Text", secret: "Secret", "secret-file": "Secret as a file", template: "Template" };
  const EFFECT =
    "This deploys a new revision. The next `atoll deploy` replaces the edit, so make it in `atoll.toml` too, or set an app variable.";
  const BLANK: Variable = { name: "", kind: "text", value: "" };

  interface Props {
    app: string;
    service: string;
    spec: ServiceSpec;
    ondeploy: (accepted: Accepted) => void;
  }
  let { app, service, spec, ondeploy }: Props = $props();

  const rights = useRights();
  let snapshot: SpecSnapshot;
  let draft = $state(BLANK);
  const find = (spec: ServiceSpec, name: string) => variablesOf(spec).find((variable) => variable.name === name);

  async function prepare(name = "") {
    snapshot = await readSpec(app);
    draft = find(specsOf(snapshot.detail).get(service) ?? spec, name) ?? { ...BLANK, name };
  }

  const save = (edit: (spec: ServiceSpec) => void) => (key: string) =>
    editService(snapshot, service, edit, key).then(ondeploy);

  function add(spec: ServiceSpec) {
    if (find(spec, draft.name)) throw new ApiError(`\`${draft.name}\` exists already. Edit it instead.`);
    setVariable(spec, draft);
  }
</script>

{#snippet fields()}
  <label>
    Kind
    <select bind:value={draft.kind}>
      {#each Object.entries(KINDS) as [value, label]}<option {value}>{label}</option>{/each}
    </select>
  </label>
  {#if draft.kind.startsWith("secret")}
    <label>Secret's name<input required bind:value={draft.value} /></label>
  {:else}
    <label>
      Value<textarea
        rows="3"
        placeholder={draft.kind === "template" ? "redis://:${secret:password}@${var:HOST}" : ""}
        bind:value={draft.value}></textarea>
    </label>
  {/if}
{/snippet}

<Card title="Variables of {service}">
  {#snippet actions()}
    {#if rights.change}
      <Confirm
        label="Add variable"
        submit="Save and deploy"
        question="Add a variable to {app}/{service}"
        effect={EFFECT}
        {prepare}
        change={save(add)}
      >
        <label>Name<input required bind:value={draft.name} /></label>
        {@render fields()}
      </Confirm>
    {/if}
  {/snippet}
  <Table
    label="Variables of {service}"
    columns={withActions(rights.change, ["Name", "Kind", "Value"])}
    rows={variablesOf(spec)}
    key={({ name }) => name}
    empty="No variables."
  >
    {#snippet cells({ name, kind, value })}
      <td><code><strong>{name}</strong></code></td>
      <td class="muted">{KINDS[kind]}</td>
      <td class="wrap"><code>{value}</code></td>
      {#if rights.change}
        <td class="actions">
          <Confirm
            label="Edit"
            submit="Save and deploy"
            question="Edit {name} of {app}/{service}"
            effect={EFFECT}
            prepare={() => prepare(name)}
            change={save((spec) => setVariable(spec, draft))}
            children={fields}
          />
          <Confirm
            danger
            label="Remove"
            question="Remove {name} from {app}/{service}?"
            effect={EFFECT}
            {prepare}
            change={save((spec) => removeVariable(spec, name))}
          />
        </td>
      {/if}
    {/snippet}
  </Table>
</Card>
