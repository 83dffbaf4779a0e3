import { expect, test } from "vitest";
import { combine } from "../traffic/rates";
import { layOut } from "./layout";

const site = (site: string, latitude: number, longitude: number) => ({
  site,
  region: site.slice(0, 3),
  latitude,
  longitude,
  health: "healthy",
  has_edge: true,
  has_gateway: true,
});
const flow = (site: string, region: string | null) => ({ site, region, ...combine([]), requests_per_s: 1 });
const sites = [
  site("fra1", 50, 9),
  site("fra2", 50, 9),
  site("syd1", -34, 151),
  site("sfo1", 38, -122),
  site("lab1", 0, 0),
];

test("every site with coordinates has a place of its own on a phone", () => {
  const { markers } = layOut(sites, [], 350, 200);
  expect(new Set(markers.map(({ x, y }) => `${x},${y}`)).size).toBe(4);
  expect(markers.every(({ x, y }) => x > 0 && x < 350 && y > 0 && y < 200)).toBe(true);
});

test("only requests that leave a site get a line", () => {
  const { arcs } = layOut(
    sites,
    [flow("fra2", "fra"), flow("syd1", null), flow("syd1", "fra"), flow("syd1", "lab")],
    800,
    400,
  );
  expect(arcs).toMatchObject([{ site: "syd1", region: "fra" }]);
});

test("a relayed flow passes the relay's site", () => {
  const { arcs, markers } = layOut(sites, [{ ...flow("syd1", "fra"), relay: "sfo" }], 800, 400);
  const relay = markers.find(({ site }) => site === "sfo1");
  expect(arcs[0]?.path).toContain(` ${relay?.x},${relay?.y} Q`);
});

test.each([0, 1])("%i sites give a view", (count) => {
  expect(Object.values(layOut(sites.slice(0, count), [], 800, 400).view).every(Number.isFinite)).toBe(true);
});
