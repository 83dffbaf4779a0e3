<!-- @component An app's source: its settings, what its git server needs, and the output of its last deploy. -->
<script lang="ts">
  import { mutate, post, remove } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { SourceView } from "../api/types";
  import { useRights } from "../shell/rights";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import When from "../ui/When.svelte";
  import SourceFields from "./SourceFields.svelte";
  import { DATABASES, specOf, stateOf } from "./spec";

  let { app }: { app: string } = $props();

  const rights = useRights();
  const path = $derived(`/v1/apps/${app}/source`);
  const resource = poll<SourceView>(() => path, 1500);
  const isMissing = $derived(resource.error?.status === 404);
  const source = $derived(isMissing ? undefined : resource.data);
</script>

{#snippet fact(label: string, value?: string | number | null)}
  {#if value}<dt>{label}</dt>
    <dd><code>{value}</code></dd>{/if}
{/snippet}

<Card title="Source" hint="The repository or the image from which the platform deploys this app.">
  {#snippet actions()}
    {#if rights.change && source}
      <Confirm
        primary
        label="Deploy"
        question="Deploy {app} from its source?"
        effect="The branch's newest commit, or the image, replaces what runs now."
        change={(key, field) =>
          post(`${path}/syncs`, { overwrite: !!field("overwrite"), leave_data: !!field("leave_data") }, key)}
      >
        <label><input type="checkbox" name="overwrite" />Replace settings that came from another manifest</label>
        <label><input type="checkbox" name="leave_data" />Go on without data that the app has now</label>
      </Confirm>
    {/if}
    {#if rights.change && (source || isMissing)}
      <Confirm
        label={source ? "Edit" : "Set source"}
        submit="Save"
        question="Set the source of {app}"
        effect="Its next deploy applies this."
        change={(key, field) => mutate("PUT", path, specOf(field), key)}
      >
        <SourceFields spec={source?.spec} />
      </Confirm>
    {/if}
    {#if rights.change && source}
      <Confirm
        danger
        label="Remove"
        question="Remove the source of {app}?"
        effect="The app keeps running. Its webhook and its deploy key end."
        change={(key) => remove(path, key)}
      />
    {/if}
  {/snippet}
  {#if isMissing}
    <p class="muted">This app has no source.</p>
  {:else}
    <Loaded {resource}>
      {#snippet children({ spec, by, deploy_key, webhook_url, webhook_secret, is_queued, sync })}
        {#if deploy_key && !sync && !is_queued}
          <Notice tone="accent" text="Add the deploy key to the repository, with read access. Then choose Deploy." />
        {/if}
        <dl>
          {@render fact("Repository", spec.url)}
          {@render fact("Branch", spec.branch)}
          {@render fact("Image", spec.image)}
          {@render fact("Port", spec.port)}
          {@render fact("Databases", spec.databases?.map((name) => DATABASES[name]).join(", "))}
          {@render fact("Set by", by)}
          {@render fact("Deploy key", deploy_key)}
          {@render fact(webhook_url?.startsWith("/") ? "Webhook path at the API" : "Webhook URL", webhook_url)}
        </dl>
        {#if webhook_secret}<details><summary>Webhook secret</summary><code>{webhook_secret}</code></details>{/if}
        <div class="row" role="status">
          {#if sync}<Badge state={stateOf(sync)} /><When ms={sync.started_ms} />{/if}
          {#if is_queued}<Badge state="queued" />{/if}
        </div>
        {#if sync}<pre>{sync.output.join("\n")}</pre>{/if}
      {/snippet}
    </Loaded>
  {/if}
</Card>

<style>
  dl {
    display: grid;
    grid-template-columns: auto 1fr;
    gap: 4px 16px;
    margin: 0;
  }
  dd {
    margin: 0;
  }
  code {
    overflow-wrap: anywhere;
  }
</style>
