<script lang="ts">
  import { remove } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { DrainedNode, DrainView } from "../api/types";
  import { dateTime, plural } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table from "../ui/Table.svelte";

  const resource = poll<DrainView[]>(() => "/v1/drains", 2000);

  function progressOf({ alive, heard, moving, safe, stay }: DrainedNode): string {
    if (!alive) return "Unreachable";
    if (!heard) return "Has not confirmed the drain yet";
    if (moving) return `${plural(moving, "instance")} still moving`;
    if (!safe) return "Not safe to stop yet";
    return stay.length ? "Drained, except for what stays" : "Safe to stop";
  }
</script>

<Loaded {resource}>
  {#each resource.data ?? [] as { kind, name, by, since_ms, nodes } (`${kind} ${name}`)}
    <Card title="Drain of {kind} {name}" hint="By {by}, since {dateTime(since_ms)}.">
      {#snippet actions()}
        <Confirm
          label="End drain"
          question="End the drain of {name}?"
          effect="It takes requests and instances again, unless another drain covers it."
          change={(key) => remove(`/v1/${kind}s/${name}/drain`, key)}
        />
      {/snippet}
      <Table
        label="Drain of {name}"
        columns={["Node", "Progress", "Instances that stay"]}
        rows={nodes}
        empty="No nodes."
      >
        {#snippet cells(node)}
          <td>{node.name}</td>
          <td class={["wrap", node.alive && node.safe && !node.stay.length ? "good" : "warn"]}>
            {progressOf(node)}
            {#each node.volume_moves as { cluster, to, state, failure }}<small>
                Volumes of {cluster} to {to}: {state}
                {failure}
              </small>{/each}
          </td>
          <td class="wrap">
            {#each node.stay as { cluster, volumes, elsewhere }}
              <p class={{ bad: !elsewhere }}>
                {cluster}{volumes ? ", with volumes" : ""}: {elsewhere ? "also runs elsewhere" : "runs nowhere else"}
              </p>
            {:else}–{/each}
          </td>
        {/snippet}
      </Table>
      {#if nodes.some(({ stay }) => stay.some(({ volumes }) => volumes))}
        <p class="muted"><code>atoll drain {name} --move-volumes</code> moves the volumes too.</p>
      {/if}
    </Card>
  {/each}
</Loaded>
