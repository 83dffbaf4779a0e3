<script lang="ts">
  import type { Snippet } from "svelte";

  let { title, hint, actions, children }: { title: string; hint?: string; actions?: Snippet; children: Snippet } =
    $props();
</script>

<section class="panel stack">
  <header class="row">
    <div class="grow">
      <h2>{title}</h2>
      {#if hint}<small>{hint}</small>{/if}
    </div>
    {@render actions?.()}
  </header>
  {@render children()}
</section>

<style>
  section {
    gap: 12px;
    padding: 16px;
  }
</style>
