<!-- @component The form fields of an app's source. -->
<script lang="ts">
  import type { SourceSpec } from "../api/types";
  import { DATABASES } from "./spec";

  let { spec }: { spec?: SourceSpec } = $props();

  let choice = $state<boolean>();
  const isImage = $derived(choice ?? !!spec?.image);
  const has = (database: string) => spec?.databases?.some((name) => name === database);
</script>

<label>
  <input type="checkbox" checked={isImage} onchange={(event) => (choice = event.currentTarget.checked)} />
  Deploy an image, not a repository
</label>
{#if isImage}
  <label>Image<input name="image" required placeholder="ghcr.io/acme/shop" defaultValue={spec?.image ?? ""} /></label>
  <label>
    Its HTTP port, unless it listens on $PORT
    <input name="port" type="number" min="1" max="65535" defaultValue={spec?.port ?? ""} />
  </label>
{:else}
  <label>
    Repository, by its SSH URL if it is private
    <input name="url" required placeholder="https://github.com/acme/shop.git" defaultValue={spec?.url ?? ""} />
  </label>
  <label>Branch<input name="branch" placeholder="the default branch" defaultValue={spec?.branch ?? ""} /></label>
{/if}
<div class="row" role="group" aria-label="Databases">
  {#each Object.entries(DATABASES) as [name, title] (name)}
    <label><input type="checkbox" {name} defaultChecked={has(name)} />Add {title}</label>
  {/each}
</div>
