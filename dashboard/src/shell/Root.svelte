<!-- @component Signs in with the code in the link, and watches whether the session still works. -->
<script lang="ts">
  import { untrack } from "svelte";
  import { Action } from "../api/action.svelte";
  import { send, SESSION_KEY } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { Whoami } from "../api/types";
  import { route } from "./route.svelte";
  import Shell from "./Shell.svelte";
  import SignedOut from "./SignedOut.svelte";

  let key = $state(localStorage.getItem(SESSION_KEY));
  const signIn = new Action<void>();

  async function redeem(code: string) {
    route.set({ code: undefined });
    const session = await (await send("/session", { method: "POST", body: code })).json();
    localStorage.setItem(SESSION_KEY, session.key);
    key = session.key;
  }

  $effect.pre(() => {
    const { code } = route.query;
    if (code) untrack(() => signIn.run(() => redeem(code)));
  });

  const identity = poll<Whoami>(() => (key && !signIn.busy ? "/v1/whoami" : undefined), 3000);
  const reason = $derived(
    identity.error?.code === "unauthorized"
      ? "The context's token has expired or was revoked. Choose another with `atoll context`."
      : (signIn.error ?? identity.error)?.message,
  );
</script>

<svelte:window onstorage={() => (key = localStorage.getItem(SESSION_KEY))} />

{#if identity.data && identity.error?.status !== 401}
  <!-- Another run of the CLI on this port may have another token. A person's own changes all the time. -->
  {#key JSON.stringify(identity.data.member ? { ...identity.data, token: "", expires_ms: 0 } : identity.data)}
    <Shell identity={identity.data} outage={identity.error} />{/key}
{:else}
  <SignedOut {reason} busy={signIn.busy || (!!key && !identity.error)} />
{/if}
