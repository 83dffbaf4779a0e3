<script lang="ts">
  import type { Snippet } from "svelte";
  import icon from "../icon.svg";
  import Notice from "../ui/Notice.svelte";

  let { reason, busy, children }: { reason?: string; busy: boolean; children?: Snippet } = $props();
</script>

<main class="panel stack">
  <img src={icon} alt="Atoll" width="40" height="40" />
  {#if busy}
    <p role="status">Signing in…</p>
  {:else if children}
    {@render children()}
  {:else}
    <h1>Sign in from your terminal</h1>
    {#if reason}<Notice tone="warn" text={reason} />{/if}
    <pre>atoll dashboard</pre>
    <p class="muted">
      This command opens the dashboard with the rights of your current context. If it is running already, press Enter
      there for a new link.
    </p>
  {/if}
</main>

<style>
  main {
    width: min(460px, 100% - 24px);
    margin: 16vh auto 0;
    padding: 28px;
  }
</style>
