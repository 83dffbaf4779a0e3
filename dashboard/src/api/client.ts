// Requests to the API, under its public name or through the proxy of `atoll dashboard`.

import { ApiError, failureOf, parse } from "./error";
import { isDirect, token } from "./session";

export { ApiError, parse };

/** Unlike a cookie, local storage belongs to one port. */
export const SESSION_KEY = "atoll.session";
const TIMEOUT_MS = 35_000;

export type Query = Record<string, string | number | boolean | string[] | null | undefined>;

/** Appends the parameters that have a value. */
export function withQuery(path: string, query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, values]) =>
    [values ?? ""]
      .flat()
      .filter((value) => value !== "")
      .map((value) => [name, String(value)]),
  );
  return pairs.length ? `${path}?${new URLSearchParams(pairs)}` : path;
}

/** A typed name as part of a path. The browser would resolve dots, and send the change to another route. */
export function segment(name: string): string {
  if (/^\.*$/.test(name.trim())) throw new ApiError("This is not a valid name.");
  return encodeURIComponent(name.trim());
}

export async function bearer(): Promise<string | null> {
  return isDirect ? token() : localStorage.getItem(SESSION_KEY);
}

/** Rejects with an `ApiError` unless the response is a success. */
export async function send(path: string, init: RequestInit = {}): Promise<Response> {
  const sent = await bearer();
  let response = await sendWith(sent, path, init);
  // The token has ended early, as after a change of the person's role.
  if (isDirect && sent && response.status === 401) response = await sendWith(await token(sent), path, init);
  if (response.ok) return response;
  throw await failureOf(response);
}

function sendWith(bearer: string | null, path: string, init: RequestInit): Promise<Response> {
  const headers = { authorization: `Bearer ${bearer}`, ...init.headers };
  const signal = init.signal ?? AbortSignal.timeout(TIMEOUT_MS);
  // Without `no-store`, Chromium makes tabs that ask for the same URL wait for each other.
  return fetch(path, { ...init, headers, signal, credentials: "omit", cache: "no-store" }).catch(() => {
    if (isDirect) throw ApiError.unreachable();
    throw new ApiError("`atoll dashboard` does not respond. If it has ended, run it again.", 0, "cli-unreachable");
  });
}

/** Reads an object, or all pages of a list. */
export async function get<T>(path: string, cancel?: AbortSignal): Promise<T> {
  const response = await send(path, { signal: cancel && AbortSignal.any([cancel, AbortSignal.timeout(TIMEOUT_MS)]) });
  const body = parse<T>(await response.text());
  const next = /^<(\/v1\/[^>]*)>; rel="next"/.exec(response.headers.get("link") ?? "")?.[1];
  return next && next !== path && Array.isArray(body) ? (body.concat(await get(next, cancel)) as T) : body;
}

export async function mutate<T>(
  method: string,
  path: string,
  body: object | undefined,
  idempotencyKey: string,
  conditions: Record<string, string> = {},
): Promise<T> {
  const headers = { "content-type": "application/json", "idempotency-key": idempotencyKey, ...conditions };
  return parse(await (await send(path, { method, headers, body: JSON.stringify(body) })).text());
}

export function post<T>(path: string, body: object | undefined, idempotencyKey: string): Promise<T> {
  return mutate("POST", path, body, idempotencyKey);
}

export function remove<T>(path: string, idempotencyKey: string): Promise<T> {
  return mutate("DELETE", path, undefined, idempotencyKey);
}

/** A plain link would not carry the session key. */
export async function download(path: string, name: string): Promise<void> {
  const href = URL.createObjectURL(await (await send(path)).blob());
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), TIMEOUT_MS);
}
