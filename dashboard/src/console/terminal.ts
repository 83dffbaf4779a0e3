// A file of its own in the build, which only the console loads: xterm.js is larger than all the rest.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { AdoptedStyle } from "./adopted-style";

customElements.define("adopted-style", AdoptedStyle);

/** Fills the element with a terminal, until `closed` aborts. */
export function openTerminal(element: HTMLElement, closed: AbortSignal): Terminal {
  const { fontFamily, color, backgroundColor } = getComputedStyle(element);
  const terminal = new Terminal({
    fontFamily,
    fontSize: 13,
    theme: { foreground: color, background: backgroundColor },
    // A program's output must not lead the browser anywhere.
    linkHandler: { activate() {} },
  });
  // The shell gets Tab, so the keyboard needs another way out.
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey));
  const fitter = new FitAddon();
  terminal.loadAddon(fitter);
  terminal.open(element);
  fitter.fit();
  const observer = new ResizeObserver(() => fitter.fit());
  observer.observe(element);
  closed.addEventListener("abort", () => {
    observer.disconnect();
    terminal.dispose();
  });
  return terminal;
}
