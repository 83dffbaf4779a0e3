// Connects a terminal to a shell beside an instance. The API's reference describes `atoll.stream.v1`.

import type { Terminal } from "@xterm/xterm";
import { bearer, parse } from "../api/client";
import type { InstanceView } from "../api/types";
import type { Outcome } from "../ui/tone";

const CHANNEL = { stdin: 0, stdout: 1, stderr: 2, exit: 3, resize: 4 };
const DATA_BYTES_MAX = 32 * 1024;
/** A page can't slow a WebSocket down, so output that outruns the terminal would fill its memory. */
const BACKLOG_BYTES_MAX = 16 * 1024 * 1024;

/** Resolves with how the shell has ended. */
export async function runShell(
  { app, service, id }: InstanceView,
  terminal: Terminal,
  cancel: AbortSignal,
  onconnect: () => void,
): Promise<Outcome> {
  const protocols = ["atoll.stream.v1", `atoll.bearer.${await bearer()}`];
  cancel.throwIfAborted();
  const origin = location.origin.replace("http", "ws");
  const socket = new WebSocket(`${origin}/v1/apps/${app}/services/${service}/stream`, protocols);
  socket.binaryType = "arraybuffer";
  cancel.addEventListener("abort", () => socket.close());
  socket.onopen = () => {
    const command = { run: [], terminal: { kind: "xterm-256color", rows: terminal.rows, columns: terminal.cols } };
    socket.send(JSON.stringify({ instance: id, to: { command } }));
  };
  return new Promise<Outcome>((resolve) => {
    const fail = (text: string) => resolve({ tone: "bad", text });
    let backlog = 0;
    socket.onclose = ({ reason }) => fail(`The connection has ended: ${reason || "it was refused, or has broken"}.`);
    socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
      if (typeof data === "string") {
        const { detail } = parse<{ detail?: string }>(data);
        if (detail) return fail(detail);
        forwardInput(terminal, socket);
        return onconnect();
      }
      const [channel, payload] = [new Uint8Array(data)[0], new Uint8Array(data, 1)];
      if (channel === CHANNEL.exit) return resolve(exitOf(payload));
      if (channel !== CHANNEL.stdout && channel !== CHANNEL.stderr) return;
      backlog += payload.length;
      if (backlog > BACKLOG_BYTES_MAX)
        return fail("The output came faster than the page can show it. Use `atoll exec`.");
      terminal.write(payload, () => (backlog -= payload.length));
    };
  }).finally(() => socket.close());
}

function forwardInput(terminal: Terminal, socket: WebSocket) {
  const send = (channel: number, text: string) => {
    const bytes = new TextEncoder().encode(text);
    for (let at = 0; at < bytes.length && socket.readyState === WebSocket.OPEN; at += DATA_BYTES_MAX)
      socket.send(new Uint8Array([channel, ...bytes.subarray(at, at + DATA_BYTES_MAX)]));
  };
  terminal.onData((text) => send(CHANNEL.stdin, text));
  terminal.onResize(({ rows, cols }) => send(CHANNEL.resize, JSON.stringify({ rows, columns: cols })));
}

function exitOf(payload: Uint8Array): Outcome {
  const { status, signal } = parse<{ status?: number; signal?: number }>(new TextDecoder().decode(payload));
  const text = signal ? `Signal ${signal} has ended the shell.` : `The shell has exited with status ${status ?? 0}.`;
  return { tone: status || signal ? "warn" : "muted", text };
}
