<script lang="ts">
  import { post, remove } from "../api/client";
  import { poll } from "../api/live.svelte";
  import type { MemberRemoved, MemberView, NewInvitation } from "../api/types";
  import { useRights } from "../shell/rights";
  import { dateTime } from "../text/format";
  import Badge from "../ui/Badge.svelte";
  import Card from "../ui/Card.svelte";
  import Confirm from "../ui/Confirm.svelte";
  import Loaded from "../ui/Loaded.svelte";
  import Notice from "../ui/Notice.svelte";
  import Reveal from "../ui/Reveal.svelte";
  import Select from "../ui/Select.svelte";
  import Table, { withActions } from "../ui/Table.svelte";
  import type { Outcome } from "../ui/tone";
  import When from "../ui/When.svelte";
  import { invitationLink } from "./invitation";

  const rights = useRights();
  const resource = poll<MemberView[]>(() => "/v1/members", 5000);
  let outcome = $state.raw<Outcome>();

  async function invite(key: string, field: (name: string) => string) {
    const invitation = await post<NewInvitation>(
      "/v1/invitations",
      { name: field("name").trim(), role: field("role") },
      key,
    );
    const { name, role, public_url, expires_ms } = invitation;
    const link = invitationLink(invitation);
    outcome = link
      ? {
          tone: "good",
          title: `Send this to ${name}. It works once, until ${dateTime(expires_ms)}, and is not shown again.`,
          text: public_url ? `\`${link}\`` : `\`atoll login ${link}\``,
        }
      : {
          tone: "warn",
          title: "There is no link to send: control only listens on its own machine.",
          text: `For use on that machine, run \`atoll invite ${name} --role ${role}\`.`,
        };
  }

  async function removeMember(id: string, key: string) {
    const { name, tokens } = await remove<MemberRemoved>(`/v1/members/${id}`, key);
    outcome = tokens.length
      ? {
          tone: "warn",
          text: `${name} is removed, but their API tokens stay valid: ${tokens.join(", ")}. \`atoll tokens api revoke\` ends them.`,
        }
      : { tone: "good", text: `${name} is removed.` };
  }
</script>

{#if outcome}{#key outcome}<Reveal><Notice {...outcome} /></Reveal>{/key}{/if}
<Card title="People and invitations">
  {#snippet actions()}
    <Confirm
      primary
      label="Invite"
      question="Invite a person"
      effect="`read` can look at every app, and `deploy` can change them. To invite an admin or an operator, use `atoll invite`."
      change={invite}
    >
      <label>Name or email address<input name="name" required /></label>
      <Select label="Role" name="role" options={["read", "deploy"]} />
    </Confirm>
  {/snippet}
  <Loaded {resource}>
    {#snippet children(rows)}
      <Table
        label="Members"
        columns={withActions(true, ["Name", "Role", "State", "Last seen"])}
        {rows}
        key={({ id, state }) => `${id} ${state}`}
        empty="Nobody has been invited or has signed in."
      >
        {#snippet cells({ id, name, role, state, by, seen_ms, expires_ms })}
          <td class="wrap">
            <strong>{name}</strong><small>{by ? `invited by ${by}` : "signs in at the provider"}</small>
          </td>
          <td>{role}</td>
          <td>
            <Badge {state} />{#if expires_ms}<small>expires <When ms={expires_ms} /></small>{/if}
          </td>
          <td><When ms={seen_ms} /></td>
          <td class="actions">
            {#if role !== "operator" || rights.operate}
              {#if state === "blocked"}
                <Confirm
                  label="Unblock"
                  question="Unblock {name}?"
                  effect="They can sign in at the provider again."
                  change={(key) => post(`/v1/members/${id}/unblock`, undefined, key).then(() => (outcome = undefined))}
                />
              {:else}
                <Confirm
                  danger
                  label="Remove"
                  question="Remove {name}?"
                  effect="Their sessions and their invitation end now."
                  change={(key) => removeMember(id, key)}
                />
              {/if}
            {/if}
          </td>
        {/snippet}
      </Table>
    {/snippet}
  </Loaded>
</Card>
