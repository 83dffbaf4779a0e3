<!-- @component The output of the job or build that the URL names: live while it runs, and then what control keeps. -->
<script lang="ts">
  import { poll } from "../api/live.svelte";
  import type { JobReport } from "../api/types";
  import Tail from "../logs/Tail.svelte";
  import { route } from "../shell/route.svelte";
  import { shortId } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import { endOf } from "./job";

  let { fallback }: { fallback?: string } = $props();

  const id = $derived(route.query.job ?? fallback);
  const resource = poll<JobReport>(() => id && `/v1/jobs/${encodeURIComponent(id)}`, 1500);
  const app = $derived(resource.data?.app);
</script>

{#if id}
  <Loaded {resource}>
    {#snippet children(job)}
      <Reveal>
        <Card title="Output of {shortId(job.id)}" hint={job.ended_ms ? "Up to its last 100 lines." : undefined}>
          {#snippet actions()}{#if route.query.job}<a href={route.with({ job: undefined })}>Hide</a>{/if}{/snippet}
          <div class="row" role="status"><Badge state={job.state} />{endOf(job)}</div>
          {#if job.output.length}<pre>{job.output.map(({ line }) => line).join("\n")}</pre>{/if}
        </Card>
        {#if job.state === "running"}<Tail query={{ app, instance: id }} />{/if}
      </Reveal>
    {/snippet}
  </Loaded>
{/if}
