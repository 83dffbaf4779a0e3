"""Paths, failures, waiting and templates."""

import re
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

BENCH = Path(__file__).resolve().parent.parent
REPOSITORY = BENCH.parent.parent
OUTPUT = REPOSITORY / "target/bench"
KIB, MIB, GIB = 2**10, 2**20, 2**30


class BenchmarkError(Exception):
    """A target did not start, or did not do a scenario's work."""


def require(condition: object, message: str) -> None:
    if not condition:
        raise BenchmarkError(message)


def find(pattern: str, output: str) -> re.Match[str]:
    found = re.search(pattern, output)
    if not found:
        raise BenchmarkError(f"expected {pattern!r} in: {output[-800:]}")
    return found


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = 30) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        require(time.monotonic() < deadline, f"waited {timeout_s} s for {what}")
        time.sleep(0.02)


def render(template: str, variables: Mapping[str, object]) -> str:
    """Replaces each @NAME@ that is a variable."""
    return re.sub(r"@([A-Z0-9_]+)@", lambda found: str(variables.get(found[1], found[0])), template)


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)
