// Lays the service graph out in columns, callers to the left. Rates play no part, so nothing moves when they change.

import { sum } from "../lists";
import { type Call, callKey, INTERNET, source, target } from "./calls";

/** In pixels. */
export interface Spacing {
  columnWidth: number;
  columnGap: number;
  rowHeight: number;
}

/** A place in a column: for a service, or for a line that passes and must not cross one. */
interface Slot {
  name?: string;
  column: number;
  before: Slot[];
  x: number;
  y: number;
}

export function layOut(unsorted: Call[], spacing: Spacing) {
  const calls = unsorted.toSorted((a, b) => callKey(a).localeCompare(callKey(b)));
  const slots: Slot[] = [];
  const add = (column: number, name?: string) => {
    const slot: Slot = { name, column, before: [], x: column * (spacing.columnWidth + spacing.columnGap), y: 0 };
    slots.push(slot);
    return slot;
  };
  const services = new Map([...columnsOf(calls)].map(([name, column]) => [name, add(column, name)]));
  const routes = calls.map((call) => {
    const [from, to] = [services.get(source(call))!, services.get(target(call))!];
    const via: Slot[] = [];
    for (let column = from.column + 1; column < to.column; column++) via.push(add(column));
    if (from.column < to.column) [...via, to].forEach((slot, index) => slot.before.push(via[index - 1] ?? from));
    return { call, from, via, to };
  });
  let height = arrange(slots, spacing);
  const edges = routes.map(({ call, from, via, to }) => {
    if (from.column < to.column) return { call, ...forward(from, [...via, to], spacing) };
    height += 36;
    return { call, ...backward(from, to, height - 12, spacing) };
  });
  const nodes = [...services].map(([name, { x, y }]) => ({ name, x: x + spacing.columnWidth / 2, y }));
  return { nodes, edges, height, width: Math.max(0, ...slots.map(({ x }) => x + spacing.columnWidth)) };
}

/** The longest chain of callers before each service, without the calls that close a cycle. */
function columnsOf(calls: Call[]): Map<string, number> {
  const outgoing = Map.groupBy(calls, source);
  const seen = new Set<string>();
  const order: string[] = [];
  const visit = (name: string) => {
    if (seen.has(name)) return;
    seen.add(name);
    outgoing.get(name)?.map(target).forEach(visit);
    order.unshift(name);
  };
  if (outgoing.has(INTERNET)) visit(INTERNET);
  calls.map(source).forEach(visit);
  const columns = new Map<string, number>();
  for (const name of order) {
    const callers = calls.filter((call) => target(call) === name).map((call) => columns.get(source(call)) ?? -1);
    columns.set(name, Math.max(-1, ...callers) + 1);
  }
  return new Map([...columns].reverse());
}

/** Sorts each column by where its callers are, so that few lines cross. Returns the height. */
function arrange(slots: Slot[], { rowHeight }: Spacing): number {
  const columns = [
    ...Map.groupBy(
      slots.toSorted((a, b) => a.column - b.column),
      (slot) => slot.column,
    ).values(),
  ];
  const height = rowHeight * Math.max(0, ...columns.map((column) => column.length));
  const pull = ({ before }: Slot) => sum(before, ({ y }) => y) / (before.length || 1);
  for (const column of columns) {
    column.sort((a, b) => pull(a) - pull(b));
    column.forEach((slot, row) => (slot.y = height / 2 + rowHeight * (row - (column.length - 1) / 2)));
  }
  return height;
}

function forward(from: Slot, stops: Slot[], { columnWidth, columnGap }: Spacing) {
  const curves = stops.map(({ x, y }, index) => {
    const middle = x - columnGap / 2;
    return `H${x - columnGap} C${middle},${(stops[index - 1] ?? from).y} ${middle},${y} ${x},${y}`;
  });
  const next = stops[0]!;
  // At t = 0.6 of the first curve: in the middle, the labels of lines that cross would cover each other.
  const label = { x: next.x - 0.424 * columnGap, y: from.y + 0.648 * (next.y - from.y) };
  return { path: `M${from.x + columnWidth},${from.y} ${curves.join(" ")}`, label };
}

/** Goes around, in a lane below all services. */
function backward(from: Slot, to: Slot, lane: number, { columnWidth }: Spacing) {
  const start = from.x + columnWidth;
  return {
    path: `M${start},${from.y + 16} h18 V${lane} H${to.x - 18} V${to.y + 16} h18`,
    label: { x: (start + to.x) / 2, y: lane },
  };
}
