<script lang="ts">
  const STORED = "atoll.theme";
  let theme = $state(localStorage.getItem(STORED) ?? "system");

  $effect(() => {
    document.documentElement.dataset.theme = theme;
    localStorage.setItem(STORED, theme);
  });
</script>

<select aria-label="Theme" title="Theme" bind:value={theme}>
  <option value="system">Auto</option>
  <option value="light">Light</option>
  <option value="dark">Dark</option>
</select>
