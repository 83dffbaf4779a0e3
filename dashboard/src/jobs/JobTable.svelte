<script lang="ts">
  import { remove } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { JobView } from "../api/types";
  import { useRights } from "../shell/rights";
  import { route } from "../shell/route.svelte";
  import { duration } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Table, { numeric, withActions } from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import { endOf, isBuild } from "./job";

  let { app, builds = false }: { app: string; builds?: boolean } = $props();

  const rights = useRights();
  const resource = poll<JobView[]>(() => `/v1/jobs?app=${app}`, 2000);
</script>

<Loaded {resource}>
  {#snippet children(jobs)}
    <Table
      label={builds ? "Builds" : "Jobs"}
      columns={withActions(true, ["Started", "State", ...numeric("Took"), ...(builds ? [] : ["Command"])])}
      rows={jobs.filter((job) => isBuild(job) === builds)}
      key={({ id }) => id}
      empty={builds ? "The platform has built nothing for this app." : "No job has run yet."}
    >
      {#snippet cells(job)}
        <td><When ms={job.created_ms} /><small>{job.by || "on schedule"}</small></td>
        <td><Badge state={job.state} /><small>{endOf(job)}</small></td>
        <td class="number">{duration(job.ended_ms && job.ended_ms - job.created_ms)}</td>
        {#if !builds}<td class="wrap">
            <code>{job.run.join(" ")}</code><small>{job.service} {job.region}</small>
          </td>{/if}
        <td class="actions">
          <a href={route.with({ job: job.id })}>Output</a>
          {#if rights.change && !job.ended_ms}
            <Confirm
              danger
              label="Stop"
              question="Stop this {builds ? 'build' : 'job'}?"
              effect="Its work stays unfinished. A deploy that waits for it fails."
              change={(key) => remove(`/v1/jobs/${job.id}`, key)}
            />
          {/if}
        </td>
      {/snippet}
    </Table>
  {/snippet}
</Loaded>
