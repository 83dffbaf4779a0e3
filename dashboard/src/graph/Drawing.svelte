<script lang="ts">
  import { MediaQuery } from "svelte/reactivity";
  import { sum } from "../lists";
  import { bytes, count, percent, rate } from "../text/format";
  import { errorShare, strokeWidth, trafficTone } from "../traffic/rates";
  import { type Call, callKey, isStream, target } from "./calls";
  import { layOut } from "./layout";
  import { useEndpointsLink } from "./links";

  const NODE = { width: 136, height: 52 };
  const RIGHTWARDS = { columnWidth: NODE.width, columnGap: 190, rowHeight: NODE.height + 32 };
  const DOWNWARDS = { columnWidth: NODE.height, columnGap: 90, rowHeight: NODE.width + 20 };

  let { calls }: { calls: Call[] } = $props();

  const link = useEndpointsLink();
  // On a phone the graph runs downwards: the same layout, with its axes swapped.
  const narrow = new MediaQuery("(width < 720px)");
  const turn = (x: number, y: number) => (narrow.current ? [y, x] : [x, y]);
  const { nodes, edges, ...size } = $derived(layOut(calls, narrow.current ? DOWNWARDS : RIGHTWARDS));
  const [width, height] = $derived(turn(size.width, size.height));
  const external = $derived(new Set(calls.map((call) => call.external)));
  // Many apps call a service `web`, so among several the app's name comes first.
  const isOneApp = $derived(new Set(calls.flatMap(({ app }) => app || [])).size <= 1);
  const total = (call: Call, figure: "active" | "opened" | "refused" | "sent_bytes" | "received_bytes") =>
    sum(call.connections ?? [], (link) => link[figure]);
  const tone = (call: Call) => {
    if (call.failures_per_s) return trafficTone(call);
    if (total(call, "refused")) return "warn";
    return total(call, "active") ? "accent" : trafficTone(call);
  };

  /** A graph that runs downwards has its root in the middle. */
  function centre(view: HTMLElement) {
    view.scrollLeft = narrow.current ? (view.scrollWidth - view.clientWidth) / 2 : 0;
  }
</script>

<div class="scroll" role="group" aria-label="Service graph" {@attach centre}>
  <div class="canvas" style:width="{width}px" style:height="{height}px">
    <svg {width} {height} aria-hidden="true">
      <marker
        id="graph-arrow"
        viewBox="0 0 10 10"
        refX="10"
        refY="5"
        markerWidth="11"
        markerHeight="11"
        markerUnits="userSpaceOnUse"
        orient="auto"
      >
        <path d="M0,0 10,5 0,10z" fill="var(--muted)" />
      </marker>
      {#each edges as { call, path } (callKey(call))}
        <g class={tone(call)} transform={narrow.current ? "matrix(0 1 1 0 0 0)" : undefined}>
          <path class="line" d={path} stroke-width={strokeWidth(call)} marker-end="url(#graph-arrow)" />
          {#if call.requests_per_s}<path class="flowing" d={path} stroke-width={strokeWidth(call) + 1.5} />{/if}
        </g>
      {/each}
    </svg>
    {#each nodes as { name, x, y } (name)}
      {const [left, top] = $derived(turn(x, y))}
      {const [app, service] = $derived(name.split("/"))}
      <a
        class={["node", { external: external.has(name) }]}
        href={link(name)}
        title={name}
        style:left="{left}px"
        style:top="{top}px"
        style:width="{NODE.width}px"
        style:height="{NODE.height}px"
      >
        {#if service}
          <strong>{isOneApp ? service : app}</strong><small>{isOneApp ? app : service}</small>
        {:else}
          <strong>{name}</strong><small>{external.has(name) ? "external" : "public"}</small>
        {/if}
      </a>
    {/each}
    {#each edges as { call, label } (callKey(call))}
      {const [left, top] = $derived(turn(label.x, label.y))}
      <a
        class="label panel {tone(call)}"
        href={link(target(call), call.caller ?? "public")}
        title={callKey(call)}
        style:left="{left}px"
        style:top="{top}px"
      >
        {#if !isStream(call)}
          {rate(call.requests_per_s)}
        {:else if total(call, "opened") || total(call, "active") || total(call, "sent_bytes")}
          ↑ {bytes(total(call, "sent_bytes"))} ↓ {bytes(total(call, "received_bytes"))}
        {:else}
          not connected
        {/if}
        {#if total(call, "refused")}<br />{count(total(call, "refused"))} refused{/if}
        {#if call.failures_per_s}<br />{percent(errorShare(call))} fail{/if}
      </a>
    {/each}
  </div>
</div>

<style>
  .scroll {
    display: flex;
    padding: 32px clamp(0px, 10vw - 48px, 24px);
    overflow-x: auto;
    border-radius: 8px;
    background: radial-gradient(var(--line) 1px, var(--page) 1px) 0 0 / 18px 18px;
  }
  .canvas {
    position: relative;
    flex: none;
    margin: auto;
  }
  svg {
    overflow: visible;
  }
  .line {
    fill: none;
    stroke: currentColor;
    stroke-opacity: 0.35;
    stroke-linejoin: round;
  }
  a {
    position: absolute;
    translate: -50% -50%;
    text-decoration: none;
    white-space: nowrap;
  }
  a[href]:hover {
    z-index: 1;
    border-color: var(--accent);
  }
  .node {
    display: grid;
    align-content: center;
    padding: 0 12px;
    border: 1px solid var(--line-strong);
    border-radius: 8px;
    background: var(--surface);
    color: var(--text);
    line-height: 1.3;
  }
  .external {
    border-style: dashed;
  }
  .node > * {
    overflow: hidden;
    text-overflow: ellipsis;
  }
  .label {
    padding: 2px 7px;
    font-size: 0.75rem;
    line-height: 1.3;
    text-align: center;
  }
</style>
