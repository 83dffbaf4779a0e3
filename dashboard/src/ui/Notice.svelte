<script lang="ts">
  import Prose from "./Prose.svelte";
  import type { Tone } from "./tone";

  interface Props {
    tone: Tone;
    title?: string;
    text?: string | null;
    /** For text that changes with each poll, which screen readers should not keep announcing. */
    quiet?: boolean;
  }
  let { tone, title, text, quiet }: Props = $props();

  const role = $derived(tone === "bad" ? "alert" : "status");
</script>

<div class="notice {tone}" role={quiet ? undefined : role}>
  {#if title}<div class="title"><Prose text={title} /></div>{/if}
  {#if text}<div class="text"><Prose {text} /></div>{/if}
</div>

<style>
  .notice {
    padding: 10px 14px;
    border: 1px solid color-mix(in srgb, currentColor 35%, transparent);
    border-radius: 8px;
    background: color-mix(in srgb, currentColor 7%, transparent);
  }
  .title {
    font-weight: 600;
  }
  .text {
    color: var(--text);
  }
</style>
