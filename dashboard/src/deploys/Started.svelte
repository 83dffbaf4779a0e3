<!-- @component Follows the deploy that an action has started: control has accepted it, but it can still fail. -->
<script lang="ts">
  import { poll, refresh } from "../api/live.svelte";
  import type { Accepted, DeployStatus } from "../api/types";
  import { untrack } from "svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import Progress from "./Progress.svelte";

  let { accepted }: { accepted?: Pick<Accepted, "deploy" | "warnings"> } = $props();

  const resource = poll<DeployStatus>(() => accepted && `/v1/deploys/${accepted.deploy}`, 1000);
  const endedMs = $derived(resource.data?.ended_ms);
  // A failed deploy undoes what the page around this shows.
  $effect(() => {
    if (endedMs) untrack(refresh);
  });
</script>

{#if accepted}
  {#key accepted}
    <Reveal>
      {#each accepted.warnings ?? [] as text}<Notice tone="warn" {text} />{/each}
      <Loaded {resource}>
        {#snippet children(deploy)}<Progress app={deploy.app} {deploy} title="Your change" />{/snippet}
      </Loaded>
    </Reveal>
  {/key}
{/if}
