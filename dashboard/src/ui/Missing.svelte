<script lang="ts">
  import Notice from "./Notice.svelte";

  let { names }: { names: string[] } = $props();
</script>

{#if names.length}<Notice tone="warn" text="This is incomplete: no answer from {names.join(', ')}." />{/if}
