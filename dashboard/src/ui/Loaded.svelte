<!-- @component A resource's data, its error, or a placeholder until it has either. -->
<script lang="ts" generics="T">
  import type { Snippet } from "svelte";
  import type { Resource } from "../api/live.svelte";
  import Notice from "./Notice.svelte";

  let { resource, children }: { resource: Resource<T>; children: Snippet<[T]> } = $props();

  const { data, error } = $derived(resource);
</script>

<!-- The shell reports an outage, once for the whole page. -->
{#if error && !(error.isOutage && data)}<Notice tone="bad" text={error.message} />{/if}
{#if data !== undefined && error?.status !== 404}
  {@render children(data)}
{:else if !error}
  <div role="status" aria-label="Loading"></div>
{/if}

<style>
  div {
    height: 112px;
    border-radius: 10px;
    background: var(--raised);
    animation: pulse 0.8s infinite alternate;
  }
  @keyframes pulse {
    from {
      opacity: 0.3;
    }
  }
</style>
