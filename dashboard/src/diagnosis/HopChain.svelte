<script lang="ts">
  import type { Diagnosis } from "../api/types";
  import { count, duration, plural } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Notice from "../ui/Notice.svelte";
  import { HOP_NAMES } from "./hops";

  let { diagnosis }: { diagnosis: Diagnosis } = $props();

  const { requests, failures, slow, verdict, hops } = $derived(diagnosis);
  const calm = $derived(requests ? "good" : "muted");
</script>

<Card
  title="Where is the problem?"
  hint="{plural(requests, 'request')} of the last minutes: {count(failures)} failed, {count(slow)} slow."
>
  <Notice quiet tone={verdict.hop ? "bad" : calm} title={verdict.summary} text={verdict.advice} />
  <ol aria-label="Hops">
    {#each hops as { hop, p50_ms, p99_ms, failures, slow }}
      <li class="panel" aria-current={hop === verdict.hop}>
        <h3>{HOP_NAMES[hop]}</h3>
        <dl>
          <dt>p50</dt>
          <dd>{duration(p50_ms)}</dd>
          <dt>p99</dt>
          <dd>{duration(p99_ms)}</dd>
          <dt>Failed</dt>
          <dd class={{ bad: failures }}>{count(failures)}</dd>
          <dt>Slow</dt>
          <dd class={{ warn: slow }}>{count(slow)}</dd>
        </dl>
      </li>
    {/each}
  </ol>
</Card>

<style>
  ol {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(140px, 1fr));
    gap: 12px 20px;
    padding: 0;
    list-style: none;
  }
  li {
    position: relative;
    padding: 10px 12px;
  }
  li + li::before {
    content: "›" / "";
    position: absolute;
    top: 40%;
    left: -13px;
    color: var(--muted);
  }
  li[aria-current="true"] {
    outline: 2px solid var(--bad);
  }
  dl {
    gap: 0;
    margin-top: 4px;
  }
  dd {
    text-align: right;
  }
</style>
