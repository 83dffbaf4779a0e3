<!-- @component One metric over time. Charts share `cursorMs`, so that they all show the values of one moment. -->
<script lang="ts">
  import { scaleLinear, scaleTime } from "d3-scale";
  import { line } from "d3-shape";
  import type { EventView, HistoryView } from "../api/types";
  import { axisTime, dateTime } from "../text/format";
  import Card from "../ui/Card.svelte";
  import { eventTone, isIncident } from "./events";
  import { gapsOf, linesOf, type Metric } from "./metrics";
  import type { Period } from "./range";

  const PLOT = { left: 56, right: 16, top: 16, bottom: 140 };
  const COLOURS = ["var(--accent)", "#a56eff", "#d9730d", "#3d8bfd", "#e0569b", "#6b9b1f"];

  interface Props {
    metric: Metric;
    history: HistoryView;
    period: Period;
    marks: EventView[];
    cursorMs?: number;
  }
  let { metric, history, period, marks, cursorMs = $bindable() }: Props = $props();

  let width = $state(300);
  const { title, format, floor, unit = 1 } = $derived(metric);
  const lines = $derived(linesOf(history, metric));
  const highest = $derived(Math.max(floor, ...lines.map(({ values }) => Math.max(...values.map(Number)))));
  const x = $derived(scaleTime([period.sinceMs, period.untilMs], [PLOT.left, width - PLOT.right]).clamp(true));
  const y = $derived(scaleLinear([0, highest / unit], [PLOT.bottom, PLOT.top]).nice(3));
  const timeOf = (index: number) => history.from_ms + index * history.step_ms;
  const path = line<number | null>(
    (_, index) => x(timeOf(index + 0.5)),
    (value) => y(value! / unit),
  ).defined((value) => value !== null);
  const latest = $derived(Math.max(0, ...history.series.map(({ points }) => points.findLastIndex(Boolean))));
  const shown = $derived(cursorMs ? Math.floor((cursorMs - history.from_ms) / history.step_ms) : latest);
  const colour = (index: number) => COLOURS[index % COLOURS.length];

  function point({ clientX, currentTarget }: PointerEvent & { currentTarget: Element }) {
    cursorMs = Number(x.invert(clientX - currentTarget.getBoundingClientRect().left));
  }
</script>

<Card {title}>
  {#snippet actions()}<small>{dateTime(timeOf(shown))}</small>{/snippet}
  <div bind:clientWidth={width}>
    <svg
      role="img"
      aria-label="{title} over time"
      width="100%"
      height={PLOT.bottom + 22}
      onpointerdown={point}
      onpointermove={point}
      onpointerleave={({ pointerType }) => pointerType === "mouse" && (cursorMs = undefined)}
    >
      {#each gapsOf(history) as [first, end]}
        <rect
          class="gap"
          x={x(timeOf(first))}
          width={x(timeOf(end)) - x(timeOf(first))}
          y={PLOT.top}
          height={PLOT.bottom - PLOT.top}
        >
          <title>No data</title>
        </rect>
      {/each}
      {#each y.ticks(3) as tick}
        <path class="grid" d="M{PLOT.left},{y(tick)} H{width - PLOT.right}" />
        <text x={PLOT.left - 6} y={y(tick) + 4} text-anchor="end">{format(tick * unit)}</text>
      {/each}
      {#each x.ticks(width / 110) as tick}
        <path class="grid" d="M{x(tick)},{PLOT.bottom} v5" />
        <text x={x(tick)} y={PLOT.bottom + 18} text-anchor="middle">{axisTime(tick)}</text>
      {/each}
      {#each marks as event}
        <g class="mark {eventTone(event)}" transform="translate({x(event.at_ms)})">
          <title>{dateTime(event.at_ms)}: {event.message}</title>
          <line y1="10" y2={PLOT.bottom} />
          {#if isIncident(event)}<path d="M0,1 5,10 -5,10z" />{:else}<circle cy="6" r="4" />{/if}
        </g>
      {/each}
      {#each lines as { values }, index}
        <path class="series" d={path(values)} stroke={colour(index)} />
        {#if values[shown] != null}<circle
            cx={x(timeOf(shown + 0.5))}
            cy={y(values[shown] / unit)}
            r="3"
            fill={colour(index)}
          />{/if}
      {/each}
    </svg>
  </div>
  <div class="row">
    {#each lines as { name, values }, index}
      <span class="legend" style:border-color={colour(index)}>{name} <strong>{format(values[shown])}</strong></span>
    {/each}
  </div>
</Card>

<style>
  svg {
    display: block;
    overflow: visible;
    touch-action: pan-y;
  }
  text {
    fill: var(--muted);
    font-size: 0.6875rem;
  }
  .gap {
    fill: var(--raised);
  }
  .grid {
    stroke: var(--line);
  }
  .mark {
    fill: currentColor;
  }
  .mark line {
    stroke: currentColor;
    stroke-dasharray: 2 3;
    opacity: 0.6;
  }
  .series {
    fill: none;
    stroke-width: 2;
    /* A point between two gaps is then a dot. */
    stroke-linecap: round;
    stroke-linejoin: round;
  }
  .legend {
    padding-left: 6px;
    border-left: 4px solid;
    line-height: 1;
  }
</style>
