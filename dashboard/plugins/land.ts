import { geoPath } from "d3-geo";
import { readFileSync } from "node:fs";
import { feature } from "topojson-client";
import type { Plugin } from "vite";
import { projection } from "../src/map/projection.ts";

/** Provides `virtual:land`: the coastlines as an SVG path, projected at build time. */
export function land(): Plugin {
  return {
    name: "land",
    resolveId: (id) => (id === "virtual:land" ? "\0land" : undefined),
    load(id) {
      if (id !== "\0land") return;
      const world = JSON.parse(readFileSync("node_modules/world-atlas/land-110m.json", "utf8"));
      const path = geoPath(projection).digits(0)(feature(world, world.objects.land));
      return `export default ${JSON.stringify(path)}`;
    },
  };
}
