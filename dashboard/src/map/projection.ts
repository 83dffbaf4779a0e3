import { geoNaturalEarth1 } from "d3-geo";

/** Fine enough for whole numbers as coordinates. It ends north of Antarctica. */
export const WORLD = { width: 4000, height: 1780 };

export const projection = geoNaturalEarth1()
  .scale(730)
  .translate([2000, 1020])
  .clipExtent([
    [0, 0],
    [WORLD.width, WORLD.height],
  ]);
