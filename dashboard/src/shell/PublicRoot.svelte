<!-- @component Under the API's public name: signs in at the provider or with an invitation, and watches the session. -->
<script lang="ts">
  import { Action } from "../api/action.svelte";
  import { poll } from "../api/live.svelte";
  import { acceptInvitation, otherOrgs, signOut } from "../api/session";
  import type { SignInMethods, Whoami } from "../api/types";
  import Notice from "../ui/Notice.svelte";
  import { route } from "./route.svelte";
  import Shell from "./Shell.svelte";
  import SignedOut from "./SignedOut.svelte";

  const invitation = $derived(/^\/invite\/([^/]+)/.exec(route.path)?.[1]);
  const attempt = crypto.randomUUID();
  const action = new Action<void>();
  let methods = $state<SignInMethods>();
  /** Why there is no session; empty if there never was one. The page then stops asking. */
  let ended = $state<string>();
  let isPublic = $state(true);

  const identity = poll<Whoami>(() => (invitation || ended !== undefined ? undefined : "/v1/whoami"), 3000);
  $effect(() => {
    const { error } = identity;
    // Control's own port has no `/session`.
    if (error?.status === 403 || error?.status === 404) ended = error.code === "session-ended" ? error.message : "";
    if (error?.status === 404) isPublic = false;
  });

  fetch("/v1/sign-in")
    .then(async (response) => (methods = await response.json()))
    .catch(() => undefined);

  // Nothing of the previous person may stay in memory, and the link's code leaves the history.
  const thenRestart = (step: () => Promise<void>) => () => action.run(() => step().then(() => location.replace("/")));
</script>

{#snippet account()}
  {#each otherOrgs() as org (org)}
    <a href="/session/login?org={encodeURIComponent(org)}">Switch to {org}</a>
  {/each}
  <button onclick={thenRestart(signOut)} disabled={action.busy}>Sign out</button>
  {#if action.error}<Notice tone="bad" text="You are still signed in. {action.error.message}" />{/if}
{/snippet}

{#snippet invited()}
  <h1>You are invited</h1>
  {#if action.error}<Notice tone="warn" text={action.error.message} />{/if}
  <p>The link works once: here, or with <code>atoll login LINK</code> in a terminal.</p>
  <button onclick={thenRestart(() => acceptInvitation(invitation ?? "", attempt))}>Sign in with this browser</button>
{/snippet}

{#snippet signIn()}
  <h1>Sign in</h1>
  {#if ended || identity.error?.isOutage}<Notice tone="warn" text={ended || (identity.error?.message ?? "")} />{/if}
  {#if methods?.provider}
    <a href="/session/login">Sign in at {new URL(methods.provider).host}</a>
  {:else}
    <p>Ask an admin for a link from <code>atoll invite</code>, and open it in this browser.</p>
  {/if}
{/snippet}

{#if invitation}
  <SignedOut busy={action.busy} children={invited} />
{:else if identity.data && ended === undefined}
  {#key [identity.data.name, identity.data.org, identity.data.role].join(" ")}<Shell
      identity={identity.data}
      outage={identity.error}
      {account}
    />{/key}
{:else}
  <SignedOut busy={ended === undefined && !identity.error} children={isPublic ? signIn : undefined} />
{/if}
