import { ApiError } from "./client";
import { Resource } from "./live.svelte";

/** A request that the user starts. A second click while it runs does nothing. */
export class Action<T> extends Resource<T> {
  busy = $state(false);

  /** Returns whether it succeeded. */
  async run(work: () => Promise<T>): Promise<boolean> {
    if (this.busy) return false;
    this.busy = true;
    this.set(undefined);
    try {
      this.set(await work());
    } catch (error) {
      this.error = ApiError.from(error);
    }
    this.busy = false;
    return !this.error;
  }
}
