<script lang="ts">
  import land from "virtual:land";
  import type { TrafficView } from "../api/types";
  import { plural, rate } from "../text/format";
  import { strokeWidth, trafficTone } from "../traffic/rates";
  import Card from "../ui/Card.svelte";
  import Notice from "../ui/Notice.svelte";
  import { toneOf } from "../ui/tone";
  import { isLocated, layOut, viaRelay } from "./layout";

  let { traffic }: { traffic: TrafficView } = $props();

  let width = $state(800);
  const height = $derived(Math.min(Math.max(width * 0.36, 260), 440));
  const { view, markers, arcs } = $derived(layOut(traffic.sites, traffic.flows, width, height));
  const unlocated = $derived(traffic.sites.filter((site) => !isLocated(site)).map(({ site }) => site));
</script>

<Card title="Where requests go" hint="The last 10 seconds. Rings: arriving at a site. Lines: sent on to another.">
  <div bind:clientWidth={width} style:height="{height}px">
    <svg aria-hidden="true">
      <path class="land" d={land} transform="translate({view.x} {view.y}) scale({view.scale})" />
    </svg>
    <svg
      class="live"
      role="img"
      aria-label="World map with {plural(markers.length, 'site')} and {plural(arcs.length, 'flow')} between them"
    >
      <marker
        id="map-arrow"
        viewBox="0 0 10 10"
        refX="20"
        refY="5"
        markerWidth="11"
        markerHeight="11"
        markerUnits="userSpaceOnUse"
        orient="auto"
      >
        <path d="M0,0 10,5 0,10z" fill="var(--muted)" />
      </marker>
      {#each arcs as arc (`${arc.site} ${arc.region}`)}
        <g class={trafficTone(arc)}>
          <title>
            {arc.site} → {arc.region}{viaRelay(arc)}: {rate(arc.requests_per_s)}, errors {rate(arc.failures_per_s)}
          </title>
          <path class="arc" d={arc.path} stroke-width={strokeWidth(arc)} marker-end="url(#map-arrow)" />
          <path class="flowing" d={arc.path} stroke-width={strokeWidth(arc) + 1.5} />
        </g>
      {/each}
      {#each markers as { site, health, rates, x, y, labelled } (site)}
        <g transform="translate({x} {y})">
          <title>{site}: {health}, {rate(rates.requests_per_s)}</title>
          {#if rates.requests_per_s}<circle class="ring {trafficTone(rates)}" r={6 + 4 * strokeWidth(rates)} />{/if}
          <circle class="site {toneOf(health)}" r="7" />
          {#if labelled}
            <text y="32" font-weight="600">{site}</text>
            <text y="46" class="muted">{health === "healthy" ? rate(rates.requests_per_s) : health}</text>
          {/if}
        </g>
      {/each}
    </svg>
  </div>
  {#if unlocated.length}
    <Notice
      tone="muted"
      title="Not on the map: {unlocated.join(', ')}"
      text="An operator can set `latitude` and `longitude` in their nodes' configuration."
    />
  {/if}
  <p><small>Made with Natural Earth · <a href="/assets/licenses.txt">Licences</a></small></p>
</Card>

<style>
  div {
    position: relative;
    margin-inline: -16px;
  }
  svg {
    position: absolute;
    width: 100%;
    height: 100%;
  }
  /* A layer of its own: the coastlines are not painted again when the dots move. */
  .live {
    will-change: transform;
  }
  svg:first-child {
    mask: linear-gradient(transparent, #000 10% 90%, transparent);
  }
  .land {
    fill: var(--land);
  }
  .arc {
    fill: none;
    stroke: currentColor;
    stroke-opacity: 0.3;
  }
  .ring {
    fill: currentColor;
    fill-opacity: 0.15;
    stroke: currentColor;
    stroke-opacity: 0.5;
  }
  .site,
  text {
    fill: currentColor;
    stroke: var(--surface);
    stroke-width: 2.5;
  }
  text {
    font-size: 12px;
    text-anchor: middle;
    paint-order: stroke;
    stroke-linejoin: round;
  }
  p {
    margin-block: -6px;
    text-align: right;
  }
</style>
