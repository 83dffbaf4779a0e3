import type { ServiceSpec } from "../api/types";

export interface Variable {
  name: string;
  kind: "text" | "template" | "secret" | "secret-file";
  /** For a secret, its name. */
  value: string;
}

export function variablesOf({ env, templates = {}, secrets = {} }: ServiceSpec): Variable[] {
  return [
    ...Object.entries(env).map(([name, value]): Variable => ({ name, kind: "text", value })),
    ...Object.entries(templates).map(([name, value]): Variable => ({ name, kind: "template", value })),
    ...Object.entries(secrets).map(([name, { secret, file }]): Variable => ({
      name,
      kind: file ? "secret-file" : "secret",
      value: secret,
    })),
  ].sort((a, b) => a.name.localeCompare(b.name));
}

export function removeVariable(spec: ServiceSpec, name: string) {
  for (const variables of [spec.env, spec.templates, spec.secrets]) delete variables?.[name];
}

export function setVariable(spec: ServiceSpec, { name, kind, value }: Variable) {
  removeVariable(spec, name);
  if (kind === "text") spec.env = { ...spec.env, [name]: value };
  else if (kind === "template") spec.templates = { ...spec.templates, [name]: value };
  else spec.secrets = { ...spec.secrets, [name]: { secret: value, file: kind === "secret-file" } };
}
