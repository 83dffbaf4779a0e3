import type { HistoryPoint, HistoryView } from "../api/types";
import { decimal, duration, memory, percent } from "../text/format";

export interface Metric {
  title: string;
  format: (value: number | null | undefined) => string;
  /** The axis reaches at least this far, so that noise stays flat. */
  floor: number;
  /** Ticks are round numbers of this. */
  unit?: number;
  pick: (point: HistoryPoint) => number | null | undefined;
}

export const METRICS: Metric[] = [
  {
    title: "Requests per second",
    format: decimal,
    floor: 0.1,
    pick: (point) => (1000 * point.requests) / point.observed_ms,
  },
  { title: "Errors", format: percent, floor: 0.01, pick: (point) => point.errors / point.requests },
  { title: "Median latency", format: duration, floor: 1, pick: (point) => point.p50_ms },
  { title: "p99 latency", format: duration, floor: 1, pick: (point) => point.p99_ms },
  { title: "CPU cores", format: decimal, floor: 0.1, pick: (point) => point.cpu_cores },
  { title: "Peak memory", format: memory, floor: 2 ** 23, unit: 2 ** 20, pick: (point) => point.memory_bytes },
  { title: "Cache hits", format: percent, floor: 0.01, pick: (point) => point.cache_hits / point.requests },
];

/** What was not measured stays null, and so does a share of no requests: a chart leaves both out. */
export function linesOf({ series }: HistoryView, { pick }: Metric) {
  return series.map(({ service, region, points }) => ({
    name: service ?? region ?? "",
    values: points.map((point) => {
      const value = point && pick(point);
      return value != null && Number.isFinite(value) ? value : null;
    }),
  }));
}

/** The runs of steps for which no series has a point, as indexes of the first and after the last. */
export function gapsOf({ series }: HistoryView): [number, number][] {
  const gaps: [number, number][] = [];
  series[0]?.points.forEach((_, index) => {
    if (series.some(({ points }) => points[index])) return;
    const last = gaps.at(-1);
    if (last?.[1] === index) last[1] += 1;
    else gaps.push([index, index + 1]);
  });
  return gaps;
}
