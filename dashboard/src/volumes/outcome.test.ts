import { expect, test } from "vitest";
import type { InstanceView, VolumesView } from "../api/types";
import { outcomeOf, type VolumeTask } from "./outcome";

const tone = (task: VolumeTask, set: Partial<VolumesView>, state = "healthy") =>
  outcomeOf(task, [{ id: "v", ...set } as VolumesView], [{ id: "i", state } as InstanceView]).tone;

test("an earlier backup is not the outcome of this one", () => {
  const task = { backup: { asked_ms: 10, volumes: ["v"] } };
  expect(tone(task, { backup_tried_ms: 9 })).toBe("accent");
  expect(tone(task, { backup_tried_ms: 10, backup_failure: "disk full" })).toBe("bad");
  expect(tone(task, { backup_tried_ms: 10 })).toBe("good");
});

test("a restore has succeeded once a healthy instance has the data", () => {
  expect(tone({ attach: "v" }, { state: "restoring", backup_failure: "no key" })).toBe("bad");
  expect(tone({ attach: "v" }, { state: "used", instance: "i" }, "exited")).toBe("accent");
  expect(tone({ attach: "v" }, { state: "used", instance: "i" })).toBe("good");
  expect(tone({ attach: "v" }, { state: "used", instance: "i", switch_warning: "no `uploads`" })).toBe("warn");
});
