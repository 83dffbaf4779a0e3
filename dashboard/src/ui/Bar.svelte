<!-- @component Pictures a share that is also given as text. -->
<script lang="ts">
  import type { Tone } from "./tone";

  let { share, start = 0, tone = "accent" }: { share: number; start?: number; tone?: Tone } = $props();
</script>

<div class="track">
  <div class="fill {tone}" style:margin-left="{100 * (start || 0)}%" style:width="{100 * (share || 0)}%"></div>
</div>

<style>
  .track {
    min-width: 80px;
    overflow: hidden;
    border-radius: 4px;
    background: var(--raised);
  }
  .fill {
    height: 8px;
    background: currentColor;
  }
</style>
