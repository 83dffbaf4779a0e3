<script lang="ts">
  interface Props {
    label: string;
    tabs: { href: string; label: string }[];
    current?: string;
    secondary?: boolean;
  }
  let { label, tabs, current, secondary }: Props = $props();
</script>

<nav class={{ secondary }} aria-label={label}>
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
  .secondary {
    gap: 4px 0;
    border: 0;
  }
  .secondary a {
    padding: 5px clamp(6px, 1vw, 12px);
    border: 0;
    border-radius: 6px;
  }
  .secondary a[aria-current] {
    background: var(--line);
  }
</style>
