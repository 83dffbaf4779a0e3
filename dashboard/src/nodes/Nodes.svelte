<script lang="ts">
  import { mutate, remove } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { NodeView } from "../api/types";
  import { plural } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import Select from "../ui/Select.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import Drains from "./Drains.svelte";
  import Versions from "./Versions.svelte";

  const DRAIN_EFFECT =
    "It takes no new requests or instances. Instances move where another host of their region can take them; those with volumes stay.";

  const resource = poll<NodeView[]>(() => "/v1/nodes", 3000);
  const nodes = $derived(resource.data?.filter(({ removed }) => !removed) ?? []);
  let search = $state("");
  let stranded = $state("");
  const rows = $derived(
    nodes.filter((node) =>
      [node.name, node.region, node.state, node.software_version].join(" ").includes(search.trim()),
    ),
  );

  async function removeNode(name: string, key: string) {
    const { volumes } = await remove<{ volumes: { cluster: string }[] }>(`/v1/nodes/${name}`, key);
    stranded = volumes.map(({ cluster }) => cluster).join(", ");
  }
</script>

{#if stranded}
  <Reveal>
    <Notice
      tone="warn"
      text="The removed node had volumes of {stranded}. Restore their backups, or add the machine again."
    />
  </Reveal>
{/if}
<Drains />
<Loaded {resource}>
  <Card title={plural(nodes.length, "node")}>
    {#snippet actions()}
      <input type="search" aria-label="Find a node" placeholder="Find a node" bind:value={search} />
      <Confirm
        danger
        label="Drain region"
        question="Drain a whole region?"
        effect="All its nodes are drained, and its requests go to other regions where services have instances there."
        change={(key, field) => mutate("PUT", `/v1/regions/${field("region")}/drain`, undefined, key)}
      >
        <Select label="Region" name="region" options={nodes.map(({ region }) => region)} />
      </Confirm>
    {/snippet}
    <Table
      label="Nodes"
      columns={withActions(true, ["Node", "State", "Region", "Roles", "Version", "Started"])}
      {rows}
      key={({ name }) => name}
      empty="No node matches."
    >
      {#snippet cells(node)}
        {const { name, roles, control } = $derived(node)}
        <td><strong>{name}</strong></td>
        <td>
          <Badge state={node.state} />
          {#if !node.alive}<small>last report <When ms={node.written_ms} /></small>{/if}
          <small class="bad">{control?.etcd_problem ?? node.apply_errors.join("; ")}</small>
        </td>
        <td>{node.region}</td>
        <td>
          {roles.join(", ")}{#if control?.leads}<small>leader</small>{/if}
        </td>
        <td>{node.software_version}</td>
        <td class="muted"><When ms={node.started_ms} /></td>
        <td class="actions">
          {#if !node.drained && roles.some((role) => role !== "control")}
            <Confirm
              label="Drain"
              question="Drain {name}?"
              effect={DRAIN_EFFECT}
              change={(key) => mutate("PUT", `/v1/nodes/${name}/drain`, undefined, key)}
            />
          {/if}
          {#if (node.drained || !node.alive) && !control?.leads}
            <Confirm
              danger
              label="Remove"
              question="Remove {name}?"
              effect="All nodes refuse its keys for good, and services lose the volumes on it. Only `atoll nodes add` brings the machine back."
              phrase={name}
              change={(key) => removeNode(name, key)}
            />
          {/if}
        </td>
      {/snippet}
    </Table>
  </Card>
  <Versions {nodes} />
</Loaded>
