// An app's specification, which the page edits as a declarative tool does: GET, change, PUT with `If-Match`.

import { ApiError, mutate, send } from "../api/client";
import type { Accepted, AppDetail, ServiceSpec } from "../api/types";

export interface SpecSnapshot {
  detail: AppDetail;
  etag: string;
}

export function specsOf(detail?: AppDetail): Map<string, ServiceSpec> {
  const revisions = Object.entries(detail?.spec ?? {}).filter(([, revision]) => revision);
  return new Map(revisions.map(([service, revision]) => [service, revision.spec as ServiceSpec]));
}

/** Not through `get`, which spells out control characters: they would be written back that way. */
export async function readSpec(app: string): Promise<SpecSnapshot> {
  const response = await send(`/v1/apps/${app}`);
  return { detail: await response.json(), etag: response.headers.get("etag") ?? "" };
}

export async function editService(
  { detail, etag }: SpecSnapshot,
  service: string,
  edit: (spec: ServiceSpec) => void,
  idempotencyKey: string,
): Promise<Accepted> {
  const edited = structuredClone(detail);
  const spec = specsOf(edited).get(service);
  if (!spec) throw new ApiError(`The app has no service \`${service}\` any more.`);
  edit(spec);
  return mutate<Accepted>("PUT", `/v1/apps/${detail.app}`, edited, idempotencyKey, { "if-match": etag }).catch(
    (error) => {
      if (ApiError.from(error).status !== 412) throw error;
      throw new ApiError("The app has changed since you opened this, so nothing was saved. Close it and try again.");
    },
  );
}
