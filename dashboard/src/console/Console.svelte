<script lang="ts">
  import type { InstanceView } from "../api/types";
  import type { TabProps } from "../apps/status";
  import { shortId } from "../text/format";
  import Card from "../ui/Card.svelte";
  import Empty from "../ui/Empty.svelte";
  import Session from "./Session.svelte";

  let { status }: TabProps = $props();

  let chosen = $state<string>();
  let opened = $state.raw<InstanceView>();
  const instance = $derived(status.instances.find(({ id }) => id === chosen) ?? status.instances[0]);
</script>

<Card
  title="Console"
  hint="A shell with an instance's files, variables and secrets. The audit log records that you opened it. It ends when you leave this tab."
>
  {#snippet actions()}
    {#if opened}<button onclick={() => (opened = undefined)}>Close console</button>{/if}
  {/snippet}
  {#if opened}
    <Session instance={opened} />
  {:else if instance}
    <div class="fields">
      <label>
        Instance
        <select bind:value={() => instance.id, (id) => (chosen = id)}>
          {#each status.instances as { id, service, region, state } (id)}
            <option value={id}>{service} in {region}, {state}, {shortId(id)}</option>
          {/each}
        </select>
      </label>
      <button class="primary" onclick={() => (opened = instance)}>Open console</button>
    </div>
  {:else}
    <Empty text="The app has no instances." />
  {/if}
</Card>
