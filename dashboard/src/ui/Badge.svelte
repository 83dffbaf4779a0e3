<script lang="ts">
  import { toneOf, type Tone } from "./tone";

  let { state, tone }: { state: string; tone?: Tone } = $props();
</script>

<span class={tone ?? toneOf(state)}>{state}</span>

<style>
  span {
    display: inline-flex;
    align-items: center;
    gap: 6px;
    padding: 1px 9px;
    border-radius: 12px;
    background: color-mix(in srgb, currentColor 10%, transparent);
    font-size: 0.75rem;
    font-weight: 600;
    white-space: nowrap;
  }
  span::before {
    content: "";
    border: 3px solid;
    border-radius: 50%;
  }
</style>
