<script lang="ts">
  import type { NodeView } from "../api/types";
  import Bar from "../ui/Bar.svelte";
  import Card from "../ui/Card.svelte";
  import Notice from "../ui/Notice.svelte";

  let { nodes }: { nodes: NodeView[] } = $props();

  const versions = $derived(
    [...Map.groupBy(nodes, (node) => node.software_version)].sort(([a], [b]) =>
      b.localeCompare(a, "en", { numeric: true }),
    ),
  );
</script>

<Card title="Upgrades">
  {#if versions.filter(([version]) => version).length > 1}
    <Notice tone="warn" text="Nodes run different versions. Finish the upgrade before you use a new feature." />
  {/if}
  {#each versions as [version, { length }] (version)}
    <div>
      <strong>{version || "An unknown version"}</strong> on {length} of {nodes.length} nodes<Bar
        share={length / nodes.length}
      />
    </div>
  {/each}
  <p class="muted">
    To start or continue an upgrade, run this on a machine with ssh access to the servers. It upgrades one at a time.
  </p>
  <pre>atoll upgrade atoll_VERSION_ARCH.deb</pre>
</Card>
