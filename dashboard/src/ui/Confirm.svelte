<!-- @component A button for a change, which asks first and shows why it failed. -->
<script lang="ts">
  import { Action } from "../api/action.svelte";
  import { refresh } from "../api/live.svelte";
  import Notice from "./Notice.svelte";

  interface Props {
    label: string;
    question: string;
    effect: string;
    primary?: boolean;
    disabled?: boolean;
    change: (idempotencyKey: string) => Promise<unknown>;
  }
  let { label, question, effect, primary, disabled, change }: Props = $props();

  const action = new Action();
  let dialog: HTMLDialogElement | undefined;
  // One for each question, so that a second try after a lost response changes nothing twice.
  let idempotencyKey = "";

  function ask() {
    idempotencyKey = crypto.randomUUID();
    action.set(undefined);
    dialog?.showModal();
  }

  async function confirm() {
    if (await action.run(() => change(idempotencyKey))) {
      dialog?.close();
      refresh();
    }
    // The user may have closed it meanwhile, and must still learn of the failure.
    if (action.error) dialog?.showModal();
  }
</script>

<button class={{ primary }} {disabled} onclick={ask}>{label}</button>
<dialog class="panel" aria-label={question} bind:this={dialog}>
  <div class="stack">
    <h2>{question}</h2>
    <p class="muted">{effect}</p>
    {#if action.error}<Notice tone="bad" text={action.error.message} />{/if}
    <div class="row">
      <button onclick={() => dialog?.close()}>Close</button>
      <button class="primary" aria-disabled={action.busy} onclick={confirm}>{action.busy ? "Working…" : label}</button>
    </div>
  </div>
</dialog>

<style>
  dialog {
    width: 440px;
    margin: auto;
    padding: 20px;
    color: var(--text);
    text-align: left;
    white-space: normal;
  }
  dialog::backdrop {
    background: #0009;
  }
  .row {
    justify-content: end;
  }
</style>
