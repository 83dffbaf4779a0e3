#!/usr/bin/env python3
"""Counts the sidecars' instructions for a service call, with and without a network identity. See README.md."""

import re
import shlex
import shutil
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.nginx import TEMP_PATHS
from lab.platforms import DevPlatform, dev_platform
from lab.processes import run

PARSER = benchmark.parser(__doc__)
PARSER.add_argument("--sidecar", type=Path, help="the atoll-sidecar to measure [default: the one beside atoll]")
PARSER.add_argument("--before", type=Path, help="an earlier atoll-sidecar, which is measured with `manifest = 1`")
OPTIONS = PARSER.parse_args()
ATOLL = benchmark.prepare("root", "namespaces", "h2load", "nginx", "valgrind")
ROUNDS, CALLS = (1, 50) if OPTIONS.short else (3, 2000)
MANIFEST = """manifest = {version}
app = "suite"
regions.fra.min = 1
[service.web]
run = ["sleep", "3600"]
port = false
calls = ["api"]
[service.api]
port = 8000
run = ["sh", "-c", '''echo "daemon off; master_process off; pid api.pid; events {{}}
  http {{ access_log off; keepalive_requests 1000000; {temp_paths}
  server {{ listen $PORT; return 200 ok; }} }}" > api.conf; exec nginx -e stderr -p . -c api.conf''']
"""
# The host runs the file beside its own program, if that names the same build.
WRAPPER = """#!/bin/sh
[ "$1" = sidecar ] || exec {own} "$@"
exec {valgrind} --quiet --tool=callgrind --callgrind-out-file={folder}/counts.%p {measured} "$@"
"""


def count(platform: DevPlatform, folder: Path) -> float:
    """The instructions of both sidecars for one of many calls on one connection."""
    pids = [instance["sidecar_pid"] for instance in platform.query("status", "suite")["instances"]]
    for pid in pids:
        run("callgrind_control", "--zero", pid)
    output = platform.cli("exec", "suite/web", "--", "h2load", "--h1", "-n", CALLS, "http://api:8000/")
    assert f" {CALLS} 2xx" in output, output
    total = 0
    for pid in pids:
        run("callgrind_control", "--dump", pid)
        [dump] = folder.glob(f"counts.{pid}.*")
        total += int(re.findall(r"^summary: (\d+)", dump.read_text(), re.MULTILINE)[0])
        dump.unlink()
    return total / CALLS


def measure(sidecar: Path, version: int) -> float:
    """Timers only add instructions, so the lowest count is the most exact."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        paths = {"own": ATOLL.with_name("atoll-sidecar"), "valgrind": shutil.which("valgrind")}
        paths |= {"measured": sidecar.resolve(), "folder": folder}
        wrapper = folder / "atoll-sidecar"
        wrapper.write_text(WRAPPER.format(**{key: shlex.quote(str(path)) for key, path in paths.items()}))
        wrapper.chmod(0o755)
        manifest = MANIFEST.format(version=version, temp_paths=TEMP_PATHS)
        with dev_platform(Path(shutil.copy(ATOLL, folder)), manifest, "--isolate") as platform:
            return min(count(platform, folder) for _ in range(ROUNDS + 1))


if __name__ == "__main__":
    current = OPTIONS.sidecar or ATOLL.with_name("atoll-sidecar")
    cases = [("before", OPTIONS.before, 1), ("manifest = 1", current, 1), ("manifest = 2", current, 2)]
    counts = {title: measure(program, version) for title, program, version in cases if program}
    baseline = next(iter(counts.values()))
    for title, instructions in counts.items():
        print(f"{title:14}{instructions:8.0f} instructions a call ({instructions / baseline - 1:+.1%})")
