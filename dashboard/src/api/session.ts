// The session of a page under the API's public name. Its refresh token is in a cookie that scripts can't read, and the
// short-lived token for the API stays in this module.

import { ApiError, failureOf } from "./error";

/** Through `atoll dashboard`, the page has an `http:` address, and the CLI has the token. */
export const isDirect = globalThis.location?.protocol === "https:";

const TIMEOUT_MS = 35_000;
const RETRY_MS = 5000;

interface Tokens {
  access_token: string;
  expires_in_ms: number;
  other_orgs: string[];
}

let held: (Tokens & { refreshAtMs: number; expiresMs: number }) | undefined;
let refreshing: Promise<void> | undefined;

/** Tabs share the cookie, and a request with an outdated one would end the session. So they take turns. */
async function post(path: string, body?: object): Promise<Response> {
  return navigator.locks.request("atoll.session", async () => {
    const init = { method: "POST", body: JSON.stringify(body), signal: AbortSignal.timeout(TIMEOUT_MS) };
    const response = await fetch(`/session/${path}`, init).catch(() => {
      throw ApiError.unreachable();
    });
    if (!response.ok) throw await failureOf(response);
    return response;
  });
}

async function obtain(path: string, body?: object): Promise<void> {
  const askedMs = Date.now();
  const tokens: Tokens = await (await post(path, body)).json();
  held = {
    ...tokens,
    refreshAtMs: askedMs + (tokens.expires_in_ms * 2) / 3,
    expiresMs: askedMs + tokens.expires_in_ms,
  };
}

async function refresh(): Promise<void> {
  try {
    await obtain("refresh");
  } catch (error) {
    // While control or the provider is away, the token works until it expires.
    const hasEnded = error instanceof ApiError && error.status === 403;
    held =
      held && !hasEnded && Date.now() < held.expiresMs ? { ...held, refreshAtMs: Date.now() + RETRY_MS } : undefined;
    if (!held) throw error;
  }
}

/** The token for the API. It is another one than `refused`. */
export async function token(refused?: string): Promise<string> {
  if (held?.access_token === refused) held = undefined;
  if (!held || Date.now() >= held.refreshAtMs) await (refreshing ??= refresh().finally(() => (refreshing = undefined)));
  return held?.access_token ?? "";
}

/** The other organizations in which the person has a role. */
export function otherOrgs(): string[] {
  return held?.other_orgs ?? [];
}

export function acceptInvitation(code: string, attempt: string): Promise<void> {
  return obtain("invitation", { code, attempt });
}

export async function signOut(): Promise<void> {
  await post("logout");
  held = undefined;
}
