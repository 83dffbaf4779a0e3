<!-- @component A field of a form that offers names. -->
<script lang="ts">
  let { label, name, options }: { label: string; name: string; options: string[] } = $props();
</script>

<label>
  {label}
  <select {name} required>
    {#each new Set(options) as option (option)}<option>{option}</option>{/each}
  </select>
</label>
