<script lang="ts">
  import type { DeployStatus } from "../api/types";

  let { source }: Pick<DeployStatus, "source"> = $props();
</script>

{#if source}
  <p>
    <code title={source.commit}>{source.commit.slice(0, 8)}{source.commit.endsWith("-dirty") ? "-dirty" : ""}</code>
    <bdi>{source.message}</bdi>
    {#if source.author}<span class="muted">by <bdi>{source.author}</bdi></span>{/if}
  </p>
{/if}
