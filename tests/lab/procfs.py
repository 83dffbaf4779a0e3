"""Reads the CPU time and memory of processes. A process that has exited counts as zero."""

import contextlib
import os
import re
import time
from pathlib import Path

CPUCLOCK_SCHED = 2


def read(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except (FileNotFoundError, ProcessLookupError):
        return ""


def threads(pid: int) -> list[str]:
    try:
        return os.listdir(f"/proc/{pid}/task")
    except (FileNotFoundError, ProcessLookupError):
        return []


def tree(pid: int) -> list[int]:
    children = [int(child) for thread in threads(pid) for child in read(pid, f"task/{thread}/children").split()]
    return [pid, *(descendant for child in children for descendant in tree(child))]


def cpu_s(pids: list[int]) -> float:
    """Uses the clock of clock_getcpuclockid(3), which counts nanoseconds and includes threads that have exited."""
    total = 0.0
    for pid in pids:
        with contextlib.suppress(OSError):
            total += time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)
    return total


def cpu_s_by_thread(pids: list[int]) -> dict[str, float]:
    stats = {thread: read(pid, f"task/{thread}/schedstat") for pid in pids for thread in threads(pid)}
    return {thread: int(stat.split()[0]) / 1e9 for thread, stat in stats.items() if stat}


def memory_mib(pids: list[int], field: str = "VmRSS") -> float:
    return sum(int(kib) for pid in pids for kib in re.findall(field + r":\s+(\d+)", read(pid, "status"))) / 1024


def reset_peak_rss(pids: list[int]) -> None:
    for pid in pids:
        with contextlib.suppress(OSError):
            Path(f"/proc/{pid}/clear_refs").write_text("5")


def start_time(pid: int) -> str | None:
    """In ticks since boot. None if the process has exited."""
    fields = read(pid, "stat").rpartition(")")[2].split()
    return fields[19] if fields and fields[0] not in "ZX" else None
