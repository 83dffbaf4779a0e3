"""Runs jobs side by side as their weights allow, and ends every process that they leave behind."""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections import defaultdict, deque
from dataclasses import dataclass
from pathlib import Path

from .report import Report, Result, judge
from .schedule import CAPACITY, ROOT, Job

TOOLS = str(ROOT / "tests/tools")
PR_SET_CHILD_SUBREAPER = 36
POLL_INTERVAL_S = 0.05
PROGRESS_INTERVAL_S = 120
# Suites unmount their disks after SIGTERM.
GRACE_PERIOD_S = 20
# The kernel may schedule each session as a group, and then `nice` only counts within it. An ordinary user may set the
# priority of such a group once in 100 ms.
LOWEST_PRIORITY = (
    "sh",
    "-c",
    'for _ in 1 2 3 4 5; do echo 19 2>/dev/null >/proc/self/autogroup && break; sleep 0.2; done; exec nice -n 19 "$@"',
    "sh",
)


@dataclass
class Execution:
    job: Job
    process: subprocess.Popen[bytes]
    start: float
    has_timed_out: bool = False


def provide_tools(jobs: list[Job], report: Report) -> list[Job]:
    """Downloads tools before any test is timed. Returns the jobs that have theirs, and reports the others."""
    outcomes: dict[tuple[str, ...], tuple[int, str]] = {(): (0, "")}
    for job in jobs:
        if job.needs not in outcomes:
            process = subprocess.run([TOOLS, *job.needs], stderr=subprocess.PIPE, text=True, errors="replace")
            outcomes[job.needs] = process.returncode, process.stderr
            if process.returncode == 0:
                print(process.stderr, end="")
        code, output = outcomes[job.needs]
        if code:
            report.log_of(job).write_text(output)
            report.add(job, Result(*judge(job, code, output)))
    return [job for job in jobs if outcomes[job.needs][0] == 0]


def run(jobs: list[Job], report: Report) -> None:
    # Platforms leave their test's process group. As orphans they become this process's children, and so can be found.
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    queue = deque(jobs)
    running: dict[int, Execution] = {}
    last_news = time.monotonic()
    try:
        while queue or running:
            while queue and queue[0].rule.weight + sum(one.job.rule.weight for one in running.values()) <= CAPACITY:
                execution = start(queue.popleft(), report)
                running[execution.process.pid] = execution
            pid, status, usage = os.wait4(-1, os.WNOHANG)
            if pid in running:
                finish(running.pop(pid), status, usage.ru_utime + usage.ru_stime, report)
                last_news = time.monotonic()
                if not running:
                    end_descendants()
            elif pid == 0:
                time.sleep(POLL_INTERVAL_S)
            for execution in running.values():
                enforce_timeout(execution)
            if time.monotonic() - last_news > PROGRESS_INTERVAL_S:
                print("still running:", *(report.log_of(one.job) for one in running.values()))
                last_news = time.monotonic()
    finally:
        end_descendants()


def start(job: Job, report: Report) -> Execution:
    argv = (TOOLS, *job.needs, "--", *job.argv) if job.needs else job.argv
    if job.rule.weight == 0:
        argv = (*LOWEST_PRIORITY, *argv)
    with report.log_of(job).open("wb") as log:
        process = subprocess.Popen(
            argv, cwd=job.cwd, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )
    return Execution(job, process, time.monotonic())


def finish(execution: Execution, status: int, cpu_s: float, report: Report) -> None:
    job = execution.job
    execution.process.returncode = code = os.waitstatus_to_exitcode(status)
    verdict = judge(job, code, report.log_of(job).read_text(errors="replace"))
    if execution.has_timed_out:
        verdict = "failed", f"timed out after {job.rule.timeout_s:g} s"
    report.add(job, Result(*verdict, round(time.monotonic() - execution.start, 1), round(cpu_s, 1)))


def enforce_timeout(execution: Execution) -> None:
    pid, overdue_s = execution.process.pid, time.monotonic() - execution.start - execution.job.rule.timeout_s
    if overdue_s > (GRACE_PERIOD_S if execution.has_timed_out else 0):
        send([pid, *descendants(pid)], signal.SIGKILL if execution.has_timed_out else signal.SIGTERM)
        execution.has_timed_out = True


def end_descendants() -> None:
    send(descendants(os.getpid()), signal.SIGTERM)
    deadline = time.monotonic() + GRACE_PERIOD_S
    with contextlib.suppress(ChildProcessError):
        while time.monotonic() < deadline + GRACE_PERIOD_S:
            if time.monotonic() > deadline:
                send(descendants(os.getpid()), signal.SIGKILL)
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                time.sleep(POLL_INTERVAL_S)


def descendants(ancestor: int) -> list[int]:
    children = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            parent = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()[1]
            children[int(parent)].append(int(pid))
    pids = children.pop(ancestor, [])
    for child in pids:
        pids += children.pop(child, [])
    return pids


def send(pids: list[int], number: int) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)
