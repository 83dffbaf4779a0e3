import type { Plugin } from "vite";

const REPLACEMENTS: [RegExp, string][] = [
  // src/console/adopted-style.ts
  [/createElement\("style"\)/g, 'createElement("adopted-style")'],
  [/\.setAttribute\("style",/g, ".style.cssText=("],
];

/** Makes xterm.js style itself through the CSSOM: the Content Security Policy refuses its inline styles. */
export function xtermStyles(): Plugin {
  return {
    name: "xterm-styles",
    apply: "build",
    transform(code, id) {
      if (!id.endsWith("/@xterm/xterm/lib/xterm.mjs")) return;
      return REPLACEMENTS.reduce((patched, [pattern, replacement]) => {
        if (!patched.match(pattern)) this.error(`xterm.js no longer contains ${pattern}`);
        return patched.replace(pattern, replacement);
      }, code);
    },
  };
}
