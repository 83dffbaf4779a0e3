<!-- @component A button for a change, which asks first and shows why it failed. Its children are the form's fields. -->
<script lang="ts">
  import type { Snippet } from "svelte";
  import { Action } from "../api/action.svelte";
  import { refresh } from "../api/live.svelte";
  import Notice from "./Notice.svelte";
  import Prose from "./Prose.svelte";

  interface Props {
    label: string;
    /** The dialog's button, if `label` does not fit it. */
    submit?: string;
    question: string;
    effect: string;
    primary?: boolean;
    danger?: boolean;
    disabled?: boolean;
    /** What the user must type, for a change that can't be undone. */
    phrase?: string;
    /** Runs before the dialog opens. */
    prepare?: () => unknown;
    change: (idempotencyKey: string, field: (name: string) => string) => Promise<unknown>;
    children?: Snippet;
  }
  let {
    label,
    submit = label,
    question,
    effect,
    primary,
    danger,
    disabled,
    phrase,
    prepare,
    change,
    children,
  }: Props = $props();

  const action = new Action();
  let isOpen = $state(false);
  let isPrepared = $state(false);
  let typed = $state("");
  let dialog = $state<HTMLDialogElement>();
  // One for each question and input, so that a second try after a lost response changes nothing twice.
  let idempotencyKey = "";
  const renewKey = () => (idempotencyKey = crypto.randomUUID());

  async function ask() {
    if (action.busy) return dialog?.showModal();
    renewKey();
    typed = "";
    isOpen = false;
    isPrepared = await action.run(async () => prepare?.());
    isOpen = true;
  }

  async function onsubmit(event: SubmitEvent & { currentTarget: HTMLFormElement }) {
    event.preventDefault();
    const form = new FormData(event.currentTarget);
    if (await action.run(() => change(idempotencyKey, (name) => String(form.get(name) ?? "")))) {
      dialog?.close();
      isOpen = false;
      refresh();
    }
    // The user may have closed it meanwhile, and must still learn of the failure.
    if (action.error) dialog?.showModal();
  }
</script>

<button class={{ primary, danger }} {disabled} onclick={ask}>{label}</button>
<!-- A closed dialog leaves the page, and with it a secret that was typed. -->
{#if isOpen}
  <dialog
    class="panel"
    aria-label={question}
    bind:this={dialog}
    onclose={() => (isOpen = action.busy)}
    {@attach (element) => element.showModal()}
  >
    <form class="stack" autocomplete="off" autocapitalize="off" spellcheck="false" {onsubmit} oninput={renewKey}>
      <h2>{question}</h2>
      <div class="muted"><Prose text={effect} /></div>
      {#if isPrepared}{@render children?.()}{/if}
      {#if phrase}<label>Type {phrase} to confirm<input bind:value={typed} /></label>{/if}
      {#if action.error}<Notice tone="bad" text={action.error.message} />{/if}
      <div class="row">
        <button type="button" onclick={() => dialog?.close()}>Close</button>
        <button
          class={["primary", { danger }]}
          disabled={!isPrepared || typed !== (phrase ?? "")}
          aria-disabled={action.busy}
        >
          {action.busy ? "Working…" : submit}
        </button>
      </div>
    </form>
  </dialog>
{/if}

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
