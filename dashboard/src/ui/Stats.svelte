<script lang="ts">
  import type { Tone } from "./tone";

  let { stats }: { stats: { label: string; value: string; tone?: Tone; history?: number[] }[] } = $props();

  function points(values: number[]): string {
    const highest = Math.max(...values) || 1;
    return values
      .map((value, index) => `${(100 * index) / (values.length - 1)},${29 - (26 * value) / highest}`)
      .join(" ");
  }
</script>

<dl>
  {#each stats as { label, value, tone, history } (label)}
    <div class="panel">
      <dt>{label}</dt>
      <dd class={tone}>
        {value}
        {#if history}
          <svg class={tone ?? "accent"} viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
            {#if history.length > 1}
              <polygon points="0,30 {points(history)} 100,30" />
              <polyline points={points(history)} />
            {/if}
          </svg>
        {/if}
      </dd>
    </div>
  {/each}
</dl>

<style>
  dl {
    grid-template-columns: repeat(4, 1fr);
    gap: 16px;
  }
  div {
    padding: 12px 16px;
  }
  dd {
    font-size: 1.5rem;
    font-weight: 600;
  }
  svg {
    display: block;
    width: 100%;
    height: 30px;
  }
  polygon {
    fill: currentColor;
    opacity: 0.1;
  }
  polyline {
    fill: none;
    stroke: currentColor;
    stroke-width: 1.5;
    vector-effect: non-scaling-stroke;
  }
  @media (width < 720px) {
    dl {
      grid-template-columns: 1fr 1fr;
      gap: 8px;
    }
  }
</style>
