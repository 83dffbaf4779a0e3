"""Paths, failures, waiting and templates."""

import re
import sys
from collections.abc import Callable, Mapping
from pathlib import Path

from lab import processes
from lab.processes import Failure

BENCH = Path(__file__).resolve().parent.parent
REPOSITORY = BENCH.parent.parent
OUTPUT = REPOSITORY / "target/bench"
KIB, MIB, GIB = 2**10, 2**20, 2**30


def require(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)


def find(pattern: str, output: str) -> re.Match[str]:
    found = re.search(pattern, output)
    if not found:
        raise Failure(f"expected {pattern!r} in: {output[-800:]}")
    return found


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = 30) -> None:
    processes.until(f"waiting for {what}", condition, timeout_s, 0.02)


def run(*command: object, timeout_s: float = 60, **options) -> str:
    """Returns both outputs: some load generators and proxies report on stderr."""
    return processes.run(*command, timeout_s=timeout_s, merge_stderr=True, **options)


def render(template: str, variables: Mapping[str, object]) -> str:
    """Replaces each @NAME@ that is a variable."""
    return re.sub(r"@([A-Z0-9_]+)@", lambda found: str(variables.get(found[1], found[0])), template)


def log(message: str) -> None:
    print(message, file=sys.stderr, flush=True)
