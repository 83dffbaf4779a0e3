"""The command line; tests/run has its help."""

from __future__ import annotations

import argparse
import contextlib
import fcntl
import os
import signal
import sys
from dataclasses import replace
from pathlib import Path
from types import FrameType

from . import cargo, executor, inputs, schedule
from .report import Report
from .schedule import ROOT, Job, RunError, Selection

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/run", allow_abbrev=False)
    tiers = parser.add_mutually_exclusive_group()
    for tier in "ci", "full":
        tiers.add_argument(f"--{tier}", dest="tier", action="store_const", const=tier)
    parser.add_argument("--skip", action="append", default=[], metavar="PATTERN")
    parser.add_argument("--resume", action="store_true")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("patterns", nargs="*", metavar="PATTERN")
    return parser.parse_intermixed_args()


def select(selection: Selection) -> list[Job]:
    rules = schedule.parse((ROOT / "tests/schedule").read_text(encoding="utf-8-sig"))
    jobs = schedule.commands(rules, selection) + cargo.test_jobs(rules, selection)
    names = [job.name for job in jobs] + [name for job in jobs for name in job.tests]
    for pattern in selection.patterns or [""]:
        if not any(pattern in name for name in names):
            hints = ["add --full"] * (selection.tier != "full") + ["check --skip"] * bool(selection.exclusions)
            hints.append("see `tests/run --full --list`")
            raise RunError(f"no test up to the tier {selection.tier} matches `{pattern}`: {', or '.join(hints)}")
    if selection.patterns and selection.tier != "full":
        for rule in rules:
            if rule.tier == "full" and replace(selection, tier="full").includes(rule.prefix, rule):
                print(f"left out without --full: {rule.prefix}", file=sys.stderr)
    return schedule.in_start_order(jobs)


def interrupt(_number: int, _frame: FrameType | None) -> None:
    # A second signal must not cut the clean-up short.
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    raise KeyboardInterrupt


def run(selection: Selection, resume: bool) -> bool:
    folder = Path("target/tests")
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise RunError("another tests/run uses this checkout: wait for it, or stop it") from None
        environment = dict(os.environ)
        tested = inputs.versions(ROOT, environment)
        report = Report(folder, select(selection), inputs.digest(tested))
        jobs = report.begin(resume)
        if not all(job.name.startswith("lint::") for job in jobs):
            programs = Path(os.environ.get("ATOLL_TEST_PROGRAMS") or cargo.build_programs())
            os.environ["ATOLL_TEST_PROGRAMS"] = str(programs.resolve())
        os.environ["ATOLL_TEST_STRICT"] = "1"
        with contextlib.suppress(KeyboardInterrupt):
            executor.run(executor.provide_tools(jobs, report), report)
        for name in filter(environment.get, ("ATOLL_TEST_PROGRAMS", "ATOLL_BIN")):
            report.notes.append(f"note: {name}={environment[name]} was tested in place of this checkout's build")
        if changed := inputs.changed(tested, inputs.versions(ROOT, environment)):
            report.invalidate(changed)
        return report.summarize()


def main() -> int:
    args = parse_arguments()
    for number in STOP_SIGNALS:
        # `nohup` ignores SIGHUP.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, interrupt)
    tier = args.tier or ("ci" if args.patterns else "main")
    selection = Selection(tier, tuple(args.patterns), tuple(args.skip))
    if not args.list:
        return 0 if run(selection, args.resume) else 1
    jobs = select(selection)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    for job in jobs:
        print(f"{job.rule.tier:4} {job.rule.weight:3} % {job.rule.timeout_s / 60:3g} min  {job.name} ", *job.needs)
    return 0


try:
    sys.exit(main())
except (RunError, OSError) as error:
    sys.exit(f"tests/run: {error}")
except KeyboardInterrupt:
    sys.exit(128 + signal.SIGINT)
