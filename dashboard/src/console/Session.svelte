<!-- @component One shell, for as long as this is shown. -->
<script lang="ts">
  import { onMount } from "svelte";
  import { ApiError, bearer } from "../api/client";
  import type { InstanceView } from "../api/types";
  import Notice from "../ui/Notice.svelte";
  import type { Outcome } from "../ui/tone";
  import { runShell } from "./stream";

  let { instance }: { instance: InstanceView } = $props();

  let screen: HTMLElement;
  let outcome = $state<Outcome>({ tone: "muted", text: "Connecting…" });

  async function run(closed: AbortSignal) {
    const { openTerminal } = await import("./terminal");
    if (closed.aborted) return;
    const terminal = openTerminal(screen, closed);
    outcome = await runShell(instance, terminal, closed, () => {
      outcome = {
        tone: "good",
        text: `Connected to ${instance.service} on ${instance.host}. Shift+Tab leaves the terminal.`,
      };
      terminal.focus();
    });
  }

  onMount(() => {
    const close = new AbortController();
    run(close.signal).catch((error) => (outcome = { tone: "bad", text: ApiError.from(error).message }));
    return () => close.abort();
  });

  // Control ends the stream of a session that gets no more tokens, and a hidden tab asks for none.
  onMount(() => {
    const timer = setInterval(() => bearer().catch(() => undefined), 30_000);
    return () => clearInterval(timer);
  });
</script>

<Notice {...outcome} />
<div class="frame"><div class="screen" bind:this={screen}></div></div>

<style>
  div {
    background: #000;
  }
  .frame {
    padding: 8px;
    border-radius: 8px;
  }
  .screen {
    height: max(300px, 100dvh - 440px);
    overflow: hidden;
    color: #e4ebf2;
    font-family: var(--mono);
    isolation: isolate;
  }
</style>
