<script lang="ts">
  import { post } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { AppDetail, JobView } from "../api/types";
  import { specsOf } from "../apps/spec";
  import { servicesOf, type TabProps } from "../apps/status";
  import { useRights } from "../shell/rights";
  import { route } from "../shell/route.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Select from "../ui/Select.svelte";
  import JobOutput from "./JobOutput.svelte";
  import JobTable from "./JobTable.svelte";

  let { app, status }: TabProps = $props();

  const rights = useRights();
  const detail = poll<AppDetail>(() => `/v1/apps/${app}`, 15_000);

  async function change(key: string, field: (name: string) => string) {
    const command = field("command").trim();
    const run = command ? ["/bin/sh", "-c", command] : [];
    const job = await post<JobView>(`/v1/apps/${app}/services/${field("service")}/jobs`, { run }, key);
    route.set({ job: job.id });
  }
</script>

<JobOutput />
<Card title="Jobs" hint="One-off jobs, scheduled runs and release commands: the last 20 of each service.">
  {#snippet actions()}
    {#if rights.change}
      <Confirm
        primary
        label="Run job"
        question="Run a job in {app}"
        effect="It gets the service's files, variables and secrets, but not its volumes. Without a command, the service's own runs."
        {change}
      >
        <Select label="Service" name="service" options={servicesOf(status)} />
        <label>Shell command<textarea name="command" rows="2"></textarea></label>
      </Confirm>
    {/if}
  {/snippet}
  {#each specsOf(detail.data) as [service, { schedule }] (service)}
    {#if schedule}<p><strong>{service}</strong> runs at <code>{schedule.cron}</code>, {schedule.time_zone}.</p>{/if}
  {/each}
  <JobTable {app} />
</Card>
