import { svelte } from "@sveltejs/vite-plugin-svelte";
import { defineConfig } from "vite";
import { land } from "./plugins/land.ts";
import { licenses } from "./plugins/licenses.ts";
import { xtermStyles } from "./plugins/xterm-styles.ts";

// `atoll dashboard --port 7000`. It compares Host with Origin, so both stay as the browser sent them.
const cli = { target: "http://127.0.0.1:7000", changeOrigin: false, ws: true };

export default defineConfig({
  plugins: [svelte(), land(), licenses(), xtermStyles()],
  server: { host: "127.0.0.1", proxy: { "/v1": cli, "/session": cli } },
  build: {
    assetsInlineLimit: 0,
    cssCodeSplit: false,
    modulePreload: false,
    // Control embeds the files by name.
    rolldownOptions: {
      output: {
        entryFileNames: "assets/[name].js",
        chunkFileNames: "assets/[name].js",
        assetFileNames: ({ names }) => (names[0]?.endsWith(".css") ? "assets/index.css" : "assets/[name][extname]"),
      },
    },
  },
});
