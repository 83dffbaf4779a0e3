"""What the machine is, and how busy and how fast it is at the moment."""

import hashlib
import os
import platform
import re
import time
from pathlib import Path

CORES = os.cpu_count() or 1
QUIET_SHARE = 0.35


def description() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{model[1] if model else platform.machine()}, {CORES} cores, Linux {platform.release().split('-')[0]}"


def busy_s() -> float:
    user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")


def calibration_cpu_s() -> float:
    """The CPU time of a fixed piece of work. It rises when neighbors slow a virtual machine down."""
    block, began = bytes(2**20), time.process_time()
    for _ in range(16):
        hashlib.sha256(block)
    return time.process_time() - began


def wait_until_quiet(timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        before = busy_s()
        time.sleep(0.5)
        if (busy_s() - before) / 0.5 / CORES < QUIET_SHARE:
            return
