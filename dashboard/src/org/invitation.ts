import type { NewInvitation } from "../api/types";

/** The format of cli/src/api/invitation.rs. There is no link if other machines can't reach control. */
export function invitationLink({ public_url, addresses, code, ca_fingerprint }: NewInvitation): string | undefined {
  const origin = public_url ?? addresses[0];
  const hosts = addresses.map((url) => encodeURIComponent(url.replace("https://", "")).replaceAll("%3A", ":"));
  return origin && `${origin}/#/invite/${code}/${ca_fingerprint}/${hosts.join(",")}`;
}
