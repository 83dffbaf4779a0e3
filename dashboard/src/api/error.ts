// Why a request has failed.

import { printable } from "../text/printable";

export class ApiError extends Error {
  constructor(
    message: string,
    readonly status = 0,
    readonly code = "",
  ) {
    super(message);
  }

  static from(error: unknown): ApiError {
    return error instanceof ApiError ? error : new ApiError("The connection was lost.");
  }

  static unreachable(): ApiError {
    return new ApiError("Control does not respond.", 0, "control-unreachable");
  }

  /** Whether the CLI or control is away, which concerns the whole page. */
  get isOutage(): boolean {
    return ["cli-unreachable", "control-unreachable", "provider-unavailable"].includes(this.code);
  }
}

/** Every string from the API passes here, so no view has to think of control characters. */
export function parse<T>(json: string): T {
  return JSON.parse(json, (_key, value) => (typeof value === "string" ? printable(value) : value));
}

/** Reads the problem in a response that is no success. */
export async function failureOf(response: Response): Promise<ApiError> {
  const problem = await response
    .text()
    .then(parse<{ detail: string; code: string }>)
    .catch(() => undefined);
  const detail = problem?.detail ?? `The API responded with status ${response.status}.`;
  return new ApiError(detail, response.status, problem?.code);
}
