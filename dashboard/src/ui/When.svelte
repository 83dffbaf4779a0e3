<script module lang="ts">
  let now = $state(Date.now());
  setInterval(() => (now = Date.now()), 10_000);

  export const nowMs = () => now;
</script>

<script lang="ts">
  import { fromNow } from "../text/format";

  let { ms }: { ms?: number | null } = $props();
</script>

{#if ms}
  <time datetime={new Date(ms).toJSON()} title={new Date(ms).toLocaleString()}>
    {fromNow(ms - now)}
  </time>
{:else}
  –
{/if}
