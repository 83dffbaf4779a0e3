// Control only accepts a backup or a switch of volumes. How it went shows later, in the list of volumes.

import type { BackupAsked, InstanceView, VolumesView } from "../api/types";
import type { Outcome } from "../ui/tone";

export type VolumeTask = { backup: BackupAsked } | { attach: string };

export function outcomeOf(task: VolumeTask, volumes: VolumesView[], instances: InstanceView[]): Outcome {
  const find = (id: string) => volumes.find((set) => set.id === id);
  return "backup" in task
    ? ofBackup(task.backup.asked_ms, task.backup.volumes.map(find))
    : ofAttach(find(task.attach), instances);
}

function ofBackup(askedMs: number, sets: (VolumesView | undefined)[]): Outcome {
  const tried = sets.filter((set) => (set?.backup_tried_ms ?? 0) >= askedMs);
  const failure = tried.find((set) => set?.backup_failure)?.backup_failure;
  if (failure) return { tone: "bad", text: `The backup has failed: ${failure}` };
  return tried.length < sets.length
    ? { tone: "accent", text: "Backing up…" }
    : { tone: "good", text: "The backup is complete." };
}

function ofAttach(set: VolumesView | undefined, instances: InstanceView[]): Outcome {
  if (set?.state === "restoring" && set.backup_failure)
    return {
      tone: "bad",
      text: `The restore has failed, and the service keeps its present data: ${set.backup_failure}`,
    };
  if (!set || set.state === "restoring") return { tone: "accent", text: "Restoring…" };
  if (set.detail) return { tone: "bad", text: set.detail };
  if (set.switch_warning) return { tone: "warn", text: `Warning: ${set.switch_warning}.` };
  const instance = instances.find(({ id }) => id === set.instance);
  if (instance?.state === "healthy")
    return { tone: "good", text: `${set.service} runs with the volumes \`${set.id}\`.` };
  return { tone: "accent", text: `The data is there, but no healthy instance has it yet. ${instance?.detail ?? ""}` };
}
