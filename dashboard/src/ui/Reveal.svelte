<!-- @component Scrolls to the result of an action, which on a phone may be far from its button. -->
<script lang="ts">
  import type { Snippet } from "svelte";

  let { children }: { children: Snippet } = $props();
</script>

<div class="stack" {@attach (element) => element.scrollIntoView({ block: "nearest" })}>{@render children()}</div>
