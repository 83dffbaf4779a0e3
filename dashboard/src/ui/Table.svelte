<!-- @component Shows rows a page at a time. Cells can have the class `number`, `wrap` or `actions`. -->
<script module lang="ts">
  const PAGE_ROWS = 50;

  /** Columns that are aligned to the right. */
  export function numeric(...titles: string[]) {
    return titles.map((title) => ({ title }));
  }

  type Column = string | { title: string };

  export function withActions(isOffered: boolean, columns: Column[]): Column[] {
    return isOffered ? [...columns, ...numeric("Actions")] : columns;
  }
</script>

<script lang="ts" generics="T">
  import type { Snippet } from "svelte";
  import { count } from "../text/format";
  import { labelCells } from "./column-labels";
  import Empty from "./Empty.svelte";

  interface Props {
    label: string;
    columns: Column[];
    rows: T[];
    /** Keeps focus and dialogs with their row when rows come and go. */
    key?: (row: T) => string;
    empty: string;
    cells: Snippet<[T]>;
  }
  let { label, columns, rows, key, empty, cells }: Props = $props();

  let chosen = $state(0);
  const first = $derived(chosen < rows.length ? chosen : 0);
  const end = $derived(Math.min(first + PAGE_ROWS, rows.length));
</script>

{#if rows.length}
  <!-- svelte-ignore a11y_no_noninteractive_tabindex (it scrolls) -->
  <div class="scroll" role="group" aria-label={label} tabindex="0">
    <table aria-label={label}>
      <thead>
        <tr>
          {#each columns as column}
            {#if typeof column === "string"}
              <th>{column}</th>
            {:else}
              <th class="number">{column.title}</th>
            {/if}
          {/each}
        </tr>
      </thead>
      <tbody>
        {#each rows.slice(first, end) as row, index (key?.(row) ?? index)}<tr {@attach labelCells}>
            {@render cells(row)}
          </tr>{/each}
      </tbody>
    </table>
  </div>
  {#if rows.length > PAGE_ROWS}
    <div class="row">
      <small class="grow">{count(first + 1)}–{count(end)} of {count(rows.length)}</small>
      <button disabled={first === 0} onclick={() => (chosen = first - PAGE_ROWS)}>Previous</button>
      <button disabled={end === rows.length} onclick={() => (chosen = end)}>Next</button>
    </div>
  {/if}
{:else}
  <Empty text={empty} />
{/if}

<style>
  .scroll {
    margin: 0 -16px -8px;
    overflow-x: auto;
    /* A shadow says that there is more to the right; the first layer covers it at the end. */
    background:
      linear-gradient(var(--surface) 0 0) right / 16px 100% no-repeat local,
      radial-gradient(farthest-side at right, #8886, transparent) right / 10px 100% no-repeat;
  }
  table {
    width: 100%;
    border-collapse: collapse;
    text-align: left;
    white-space: nowrap;
  }
  th {
    color: var(--muted);
    font-size: 0.75rem;
    font-weight: 500;
  }
  /* Columns keep their places when figures change. */
  th.number {
    width: 8em;
    min-width: 6.5em;
  }
  tbody tr {
    border-top: 1px solid var(--line);
  }
  tbody tr:hover {
    background: var(--page);
  }
  table :global {
    th,
    td {
      padding: 8px 0 8px 16px;
    }
    tr > :last-child {
      padding-right: 16px;
    }
    .number {
      text-align: right;
      font-variant-numeric: tabular-nums;
    }
    .wrap {
      min-width: 180px;
      max-width: 480px;
      white-space: normal;
      overflow-wrap: anywhere;
    }
    .actions {
      text-align: right;
    }
    .actions > :is(a, button) {
      margin-left: 6px;
    }
    td > small {
      display: block;
      white-space: normal;
    }
  }
  /* On a phone a row is a block of labelled values, so that no figure or button is out of sight. */
  @media (width < 720px) {
    table,
    tbody {
      display: block;
      white-space: normal;
      overflow-wrap: anywhere;
    }
    thead {
      display: none;
    }
    tbody tr {
      display: grid;
      grid-template-columns: repeat(3, minmax(0, 1fr));
      grid-auto-flow: dense;
      gap: 8px;
      padding: 12px 16px;
    }
    table tbody :global {
      tr > td:nth-child(n) {
        padding: 0;
        text-align: left;
      }
      td:not(.actions)::before {
        content: attr(data-label);
        display: block;
        color: var(--muted);
        font-size: 0.6875rem;
      }
      .wrap,
      .actions,
      td:has(button, details) {
        grid-column: 1 / -1;
      }
      .actions > :is(a, button) {
        margin: 0 8px 0 0;
      }
      td:empty,
      .actions:not(:has(*)) {
        display: none;
      }
    }
  }
</style>
