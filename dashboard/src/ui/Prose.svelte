<!-- @component A sentence with commands in backticks, as the API writes them. -->
<script lang="ts">
  let { text }: { text: string } = $props();
</script>

<p>
  {#each text.split(/`([^`]+)`/) as part, index}{#if index % 2}<code>{part}</code>{:else}{part}{/if}{/each}
</p>
