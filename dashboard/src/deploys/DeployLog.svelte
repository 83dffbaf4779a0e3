<!-- @component One deploy: its outcome, and what happened to the app while it ran. -->
<script lang="ts">
  import { withQuery } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { DeployStatus, EventView } from "../api/types";
  import Timeline from "../history/Timeline.svelte";
  import { appLink } from "../shell/route.svelte";
  import { shortId } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import Progress from "./Progress.svelte";

  let { app, id }: { app: string; id: string } = $props();

  const deploy = poll<DeployStatus>(() => `/v1/deploys/${encodeURIComponent(id)}`, 2000);
  const period = $derived(
    deploy.data && { since_ms: deploy.data.started_ms, until_ms: deploy.data.ended_ms && deploy.data.ended_ms + 1 },
  );
  const events = poll<EventView[]>(() => period && withQuery(`/v1/apps/${app}/events`, period), 3000);
</script>

<Reveal><a href={appLink(app, "deploys")}>← All deploys</a></Reveal>
<Loaded resource={deploy}>
  {#snippet children(deploy)}
    <Progress app={deploy.app} {deploy} title="Deploy {shortId(deploy.id)}" />
    <Card title="Events during the deploy">
      {#snippet actions()}<a href={appLink(app, "logs", { since: deploy.started_ms })}>
          Logs since it started
        </a>{/snippet}
      <Loaded resource={events}>{#snippet children(events)}<Timeline {app} {events} />{/snippet}</Loaded>
    </Card>
  {/snippet}
</Loaded>
