import { readdirSync, readFileSync } from "node:fs";
import type { Plugin } from "vite";

const CREDIT = "The map is made with Natural Earth (naturalearthdata.com), whose data is in the public domain.\n";

/** Writes the licences of the map's data and of every package that has code in the build. */
export function licenses(): Plugin {
  return {
    name: "licenses",
    generateBundle(_options, bundle) {
      const modules = Object.values(bundle).flatMap((file) => (file.type === "chunk" ? file.moduleIds : []));
      const packages = modules.flatMap((id) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(id)?.[1] ?? []);
      const texts = [...new Set([...packages, "world-atlas"])].sort().map((name) => {
        const file = readdirSync(`node_modules/${name}`).find((file) => /^licen[cs]e/i.test(file));
        if (!file) this.error(`${name} has no licence file`);
        return `== ${name}\n\n${readFileSync(`node_modules/${name}/${file}`, "utf8")}`;
      });
      this.emitFile({ type: "asset", fileName: "assets/licenses.txt", source: [CREDIT, ...texts].join("\n") });
    },
  };
}
