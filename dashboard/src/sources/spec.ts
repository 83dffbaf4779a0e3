import type { SourceDatabase, SourceSpec, SourceSync } from "../api/types";

export const DATABASES: Record<SourceDatabase, string> = { postgres: "PostgreSQL", mysql: "MySQL", redis: "Redis" };

/** Reads the fields of `SourceFields`. */
export function specOf(field: (name: string) => string): SourceSpec {
  const text = (name: string) => field(name).trim() || null;
  return {
    url: text("url"),
    branch: text("branch"),
    image: text("image"),
    port: Number(text("port")) || null,
    databases: (Object.keys(DATABASES) as SourceDatabase[]).filter((name) => field(name)),
  };
}

export function stateOf({ ended_ms, has_succeeded }: SourceSync): string {
  if (!ended_ms) return "deploying";
  return has_succeeded ? "done" : "failed";
}
