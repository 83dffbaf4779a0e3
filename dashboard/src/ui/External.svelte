<script lang="ts">
  let { url }: { url: string } = $props();

  const name = $derived(url.replace(/^https?:\/\//, ""));
</script>

{#if name !== url && !url.includes("*")}<a href={url} target="_blank" rel="noreferrer">{name}</a>{:else}{name}{/if}
