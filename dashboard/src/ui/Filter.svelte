<!-- @component A choice that is kept in the URL. -->
<script lang="ts">
  import { route } from "../shell/route.svelte";

  interface Props {
    label: string;
    name: string;
    options: string[];
    unset?: string;
    format?: (option: string) => string;
  }
  let { label, name, options, unset = "All", format = String }: Props = $props();

  const value = $derived(route.query[name] ?? "");
</script>

<label>
  {label}
  <select {value} onchange={(event) => route.set({ [name]: event.currentTarget.value })}>
    {#each new Set(["", ...options, value]) as option (option)}
      <option value={option}>{option ? format(option) : unset}</option>
    {/each}
  </select>
</label>
