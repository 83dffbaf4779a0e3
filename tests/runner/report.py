"""Judges jobs, keeps their results between runs, and prints the summary."""

from __future__ import annotations

import hashlib
import json
import re
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

from .schedule import Job

# Automake's exit status for a skipped test.
SKIP_STATUS = 77
SLOWEST_MAX = 5
EXCERPT_LINES_MAX = 25


@dataclass(frozen=True)
class Result:
    status: str
    reason: str
    seconds: float = 0
    cpu_seconds: float = 0


def judge(job: Job, code: int, output: str) -> tuple[str, str]:
    """Returns the status and its reason. A job passes only if all of its tests have run."""
    skips = re.findall(r"skipped: (?:\S+ )?(needs .*)", output)
    if skips and code in (0, SKIP_STATUS):
        return "skipped", skips[-1]
    if code:
        return "failed", f"exit status {code}" if code > 0 else f"signal {-code}"
    if job.tests and re.findall(r"test result: ok\. (\d+) passed", output)[-1:] != [str(len(job.tests))]:
        return "failed", f"it did not report {len(job.tests)} passed tests"
    return "passed", ""


def fingerprint(job: Job) -> str:
    """Tells a crate's whole job from one that a pattern has cut down."""
    return hashlib.sha256(repr(job.argv[1:]).encode()).hexdigest()[:16]


class Report:
    def __init__(self, folder: Path, jobs: list[Job], inputs: str) -> None:
        self.folder, self.jobs, self.inputs = folder, jobs, inputs
        self.results: dict[Job, Result] = {}
        self.notes: list[str] = []
        self.start = time.monotonic()
        self.file = folder / "results.json"
        try:
            self.history: dict[str, dict[str, Any]] = {
                name: dict(entry) for name, entry in json.loads(self.file.read_text()).items()
            }
        except (FileNotFoundError, ValueError, TypeError, AttributeError):
            self.history = {}

    def log_of(self, job: Job) -> Path:
        return self.folder / (re.sub(r"::|/", ".", job.name) + ".log")

    def begin(self, resume: bool) -> list[Job]:
        """Returns the jobs to run. A new run drops their results at once, so none counts after an interruption."""
        for job in self.jobs:
            entry = self.history.get(job.name, {})
            is_same = entry.get("inputs") == self.inputs and entry.get("fingerprint") == fingerprint(job)
            if resume and is_same and entry.get("status") == "passed":
                self.results[job] = Result("earlier", entry["inputs"])
            elif not resume:
                self.history.pop(job.name, None)
        self.save()
        if resume:
            print(f"resuming: {len(self.results)} of {len(self.jobs)} jobs have passed with the same files and settings")
        return [job for job in self.jobs if job not in self.results]

    def add(self, job: Job, result: Result) -> None:
        self.results[job] = result
        self.history[job.name] = {**asdict(result), "inputs": self.inputs, "fingerprint": fingerprint(job)}
        self.save()
        print(f"{len(self.results):4}/{len(self.jobs)} {result.status:7} {result.seconds:6.1f} s  {job.name}")

    def invalidate(self, changed: list[str]) -> None:
        """Keeps `--resume` from taking over the results of a run during which files have changed."""
        names = ", ".join(changed[:3]) + (", ..." if changed[3:] else "")
        self.notes.append(f"warning: the results may not hold for files that changed during the run: {names}")
        for job in self.with_status("passed"):
            self.history[job.name]["inputs"] = "changed"
        self.save()

    def save(self) -> None:
        draft = self.file.with_suffix(".new")
        draft.write_text(json.dumps(self.history, indent=1))
        draft.replace(self.file)

    def with_status(self, status: str) -> list[Job]:
        return [job for job, result in self.results.items() if result.status == status]

    def print_excerpt(self, job: Job) -> None:
        lines = self.log_of(job).read_text(errors="replace").splitlines()
        first = next((n for n, line in enumerate(lines) if " panicked at " in line), -EXCERPT_LINES_MAX)
        print(f"\n== {self.log_of(job)}", *(line[:600] for line in lines[first:][:EXCERPT_LINES_MAX]), sep="\n")

    def summarize(self) -> bool:
        """Prints the summary, and returns whether the run was a success."""
        passed, failed, skipped, earlier = map(self.with_status, ("passed", "failed", "skipped", "earlier"))
        for job in failed:
            self.print_excerpt(job)
        print(f"\n== the slowest of a run of {time.monotonic() - self.start:.0f} s; all are in {self.file}")
        for job in sorted(passed + failed, key=lambda job: -self.results[job].seconds)[:SLOWEST_MAX]:
            print(f"{self.results[job].seconds:7.1f} s  {job.name}")
        for title, jobs in ("skipped", skipped), ("failed", failed):
            if jobs:
                print(f"\n== {title}", *(f"{job.name}: {self.results[job].reason}" for job in jobs), sep="\n")
        print("", *self.notes, sep="\n")
        if earlier:
            print(f"{len(earlier)} passed earlier, and were not run again")
        if unfinished := len(self.jobs) - len(self.results):
            print(f"interrupted with {unfinished} left; add --resume to continue")
        print(f"the jobs that passed have {sum(len(job.tests) for job in passed)} Rust tests")
        print(f"{len(passed)} passed, {len(failed)} failed, {len(skipped)} skipped")
        return bool(passed or earlier) and not failed and not unfinished
