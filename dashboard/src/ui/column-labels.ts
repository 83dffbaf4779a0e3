/** Gives each cell of a row its column's title, which narrow screens show above the value. */
export function labelCells(row: HTMLTableRowElement) {
  const label = () => {
    const titles = row.closest("table")?.rows[0]?.cells;
    for (const cell of row.cells) cell.dataset.label = titles?.[cell.cellIndex]?.textContent ?? "";
  };
  label();
  const observer = new MutationObserver(label);
  observer.observe(row, { childList: true });
  return () => observer.disconnect();
}
