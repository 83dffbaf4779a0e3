<script lang="ts">
  import { post } from "../api/client";
  import type { DeployStatus } from "../api/types";
  import type { DeployCause } from "../api/untyped";
  import { useRights } from "../shell/rights";
  import { duration } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Bar from "../ui/Bar.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Notice from "../ui/Notice.svelte";
  import Table from "../ui/Table.svelte";
  import When from "../ui/When.svelte";
  import Source from "./Source.svelte";

  let { app, deploy, title }: { app: string; deploy: DeployStatus; title?: string } = $props();

  const rights = useRights();
  const rows = $derived(
    Object.entries(deploy.regions).flatMap(([region, services]) =>
      Object.entries(services).map(([service, counts]) => ({ region, service, ...counts })),
    ),
  );
</script>

<Card title={title ?? (deploy.ended_ms ? "Last deploy" : "Deploy in progress")}>
  {#snippet actions()}
    {#if rights.change && !deploy.ended_ms && !deploy.delete}
      <Confirm
        label="Cancel deploy"
        question="Cancel the deploy of {app}?"
        effect="The app goes back to what ran before."
        change={(key) => post(`/v1/apps/${app}/cancel`, undefined, key)}
      />
    {/if}
  {/snippet}
  <div class="row">
    <span role="status"><Badge state={deploy.state} /></span>
    <span class="muted">
      Started <When ms={deploy.started_ms} />
      {#if deploy.ended_ms}
        and took {duration(deploy.ended_ms - deploy.started_ms)}
      {/if}
    </span>
  </div>
  <Source source={deploy.source} />
  {#if deploy.cause}
    {const cause = $derived(deploy.cause as DeployCause)}
    <Notice tone="bad" text={cause.message} />
    {#if cause.output.length}<pre>{cause.output.join("\n")}</pre>{/if}
  {/if}
  {#if !deploy.ended_ms}
    <Table
      label="Progress"
      columns={["Service", "Region", "New instances", "Old", "Waits for"]}
      {rows}
      empty="No instances have been placed yet."
    >
      {#snippet cells({ service, region, healthy, wanted, old, waits_for })}
        <td>{service}</td>
        <td>{region}</td>
        <td>{healthy} of {wanted} healthy<Bar share={healthy / wanted} /></td>
        <td>{old}</td>
        <td class="wrap muted">{waits_for?.why ?? "–"}</td>
      {/snippet}
    </Table>
    {#each Object.entries(deploy.edges).filter(([, edge]) => !edge.serves) as [name, { detail }]}
      <p class="muted">Waits for {name}: {detail}</p>
    {/each}
  {/if}
</Card>
