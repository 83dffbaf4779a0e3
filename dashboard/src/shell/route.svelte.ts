// The page's place is in the URL's fragment, such as #/apps/shop/logs?service=web.

import { withQuery, type Query } from "../api/client";

class Route {
  #hash = $state(location.hash);
  readonly path = $derived(this.#hash.slice(1).split("?")[0] || "/");
  readonly query: Partial<Record<string, string>> = $derived(
    Object.fromEntries(new URLSearchParams(/\?.*/.exec(this.#hash)?.[0])),
  );

  constructor() {
    addEventListener("hashchange", () => (this.#hash = location.hash));
  }

  /** A link to this page with other parameters. */
  with(query: Query): string {
    return withQuery(`#${this.path}`, { ...this.query, ...query });
  }

  /** Changes parameters without a new entry in the history. */
  set(query: Query) {
    history.replaceState(null, "", this.with(query));
    this.#hash = location.hash;
  }
}

export const route = new Route();

export function appLink(app: string, tab = "", query: Query = {}): string {
  return withQuery(`#/apps/${app}${tab && "/"}${tab}`, query);
}
