<script lang="ts">
  let { label, tabs, current }: { label: string; tabs: { href: string; label: string }[]; current?: string } = $props();
</script>

<nav aria-label={label}>
  {#each tabs as { href, label } (href)}
    <a {href} aria-current={href === current ? "page" : undefined}>
      {label}
    </a>
  {/each}
</nav>

<style>
  nav {
    display: flex;
    flex-wrap: wrap;
    gap: 0 clamp(14px, 2vw, 24px);
    margin-bottom: -1px;
    border-bottom: 1px solid var(--line);
  }
  a {
    align-content: center;
    margin-bottom: -1px;
    padding: 8px 1px;
    border-bottom: 2px solid transparent;
    color: var(--muted);
    text-decoration: none;
  }
  a:hover,
  a[aria-current] {
    color: var(--text);
    text-decoration: none;
  }
  a[aria-current] {
    border-color: var(--accent);
  }
</style>
