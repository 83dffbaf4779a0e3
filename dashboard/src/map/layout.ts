// Places sites, labels and flows on a map of a given size in pixels.

import type { Flow, MapSite } from "../api/types";
import { busiest, combine } from "../traffic/rates";
import { projection, WORLD } from "./projection";

const ZOOM_MAX = 5;
const ARCS_MAX = 100;
const MARKER_DISTANCE = 14;

interface Point {
  x: number;
  y: number;
}

export function layOut(sites: MapSite[], flows: Flow[], width: number, height: number) {
  const located = sites.filter(isLocated).map((site) => {
    const [x, y] = projection([site.longitude ?? 0, site.latitude ?? 0]) ?? [0, 0];
    return { ...site, x, y };
  });
  const view = fit(located, width, height);
  const placed: (MapSite & Point & { labelled: boolean })[] = [];
  for (const site of located) {
    const at = freePlace({ x: view.x + site.x * view.scale, y: view.y + site.y * view.scale }, placed);
    const labelled = !placed.some(
      ({ x, y, labelled }) => labelled && Math.abs(x - at.x) < 52 && Math.abs(y - at.y) < 32,
    );
    placed.push({ ...site, ...at, labelled });
  }
  const bySite = Map.groupBy(flows, (flow) => flow.site);
  const markers = placed.map((site) => ({ ...site, rates: combine(bySite.get(site.site) ?? []) }));
  const arcs = flows.flatMap((flow) => {
    const from = placed.find(({ site }) => site === flow.site);
    const gateways = placed.filter((site) => site.region === flow.region && site.has_gateway);
    if (!from || !gateways[0] || gateways.includes(from) || !flow.requests_per_s) return [];
    const relay = placed.find((site) => site.region === flow.relay && site.has_gateway);
    return {
      ...flow,
      path: `M${from.x},${from.y} ${relay ? arc(from, relay) : ""} ${arc(relay ?? from, gateways[0])}`,
    };
  });
  return { view, markers, arcs: busiest(arcs, ARCS_MAX) };
}

/** Follows the name of a flow's region. */
export function viaRelay({ relay }: Flow): string {
  return relay ? `, via ${relay}` : "";
}

/** A node whose configuration has no coordinates reports 0, 0. */
export function isLocated(site: MapSite): boolean {
  return Boolean(site.latitude || site.longitude);
}

/** Zooms to the sites, so that a platform on one continent fills the map too. */
function fit(points: Point[], width: number, height: number) {
  const extent = (axis: keyof Point, whole: number) => {
    const values = points.length ? points.map((point) => point[axis]) : [0, whole];
    const [low, high] = [Math.min(...values), Math.max(...values)];
    return { middle: (low + high) / 2, size: Math.max(high - low, whole / ZOOM_MAX) };
  };
  const [x, y] = [extent("x", WORLD.width), extent("y", WORLD.height)];
  const room = points.length ? 0.6 : 1;
  const scale = room * Math.min(width / x.size, height / y.size);
  return { scale, x: width / 2 - x.middle * scale, y: height / 2 - y.middle * scale };
}

/** Sites of one city would hide each other: later ones move outwards on a spiral. */
function freePlace(wanted: Point, taken: Point[]): Point {
  for (let step = 0; ; step++) {
    const at = { x: wanted.x + step * Math.cos(step), y: wanted.y + step * Math.sin(step) };
    if (!taken.some(({ x, y }) => Math.hypot(x - at.x, y - at.y) < MARKER_DISTANCE)) return at;
  }
}

/** Bends to the left, which keeps the two directions between two sites apart. */
function arc(from: Point, to: Point): string {
  const x = (from.x + to.x) / 2 + (to.y - from.y) / 5;
  const y = (from.y + to.y) / 2 - (to.x - from.x) / 5;
  return `Q${x},${y} ${to.x},${to.y}`;
}
