<script lang="ts">
  import Prose from "./Prose.svelte";

  let { text }: { text: string } = $props();
</script>

<div class="muted"><Prose {text} /></div>

<style>
  div {
    padding: 28px 16px;
    border: 1px dashed var(--line);
    border-radius: 8px;
    text-align: center;
  }
</style>
