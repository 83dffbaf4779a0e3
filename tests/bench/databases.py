#!/usr/bin/env python3
"""Measures the share of a sidecar's CPU time that counting a database's commands takes.

Two equal databases get the same load at the same time, one with `protocol = "tcp"`. Needs root, Redis and PostgreSQL.
"""

import statistics
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("namespaces", "redis", "postgresql")
ROUNDS = 1 if SHORT else 25
PATH = "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH"
SERVERS = {
    "redis": (6379, "exec redis-server --save ''"),
    "postgres": (5432, f"{PATH}; initdb -N -U app $VOLUME_DATA/pg && exec postgres -F -k '' -D $VOLUME_DATA/pg"),
}
LOADS = [
    ("redis", "redis-benchmark -t set,get -n 15000"),
    ("redis", "redis-benchmark -t set,get -n 160000 -P 16"),
    ("postgres", "pgbench -U app -n -S -c 8 -t 800 postgres"),
    ("postgres", "pgbench -U app -n -S -c 8 -t 800 -M prepared postgres"),
]


def manifest():
    text = 'manifest = 1\napp = "suite"\nregions.fra.min = 1\n[service.web]\nrun = ["sleep", "3600"]\nport = false\nfiles = []\n'
    for kind, (port, script) in SERVERS.items():
        for protocol in "tcp", kind:
            text += f'[service.{kind}-{protocol}]\nrun = ["sh", "-c", "{script.replace("$", "$$")}"]\nfiles = []\n'
            text += f'port = {port}\nprotocol = "{protocol}"\nvolume = [{{ name = "data" }}]\n'
    return text


def on_both(kind, command):
    script = f"{PATH}; {command} -h {kind}-tcp & {command} -h {kind}-{kind} && wait $!"
    platform.cli("exec", "suite/web", "--", "sh", "-c", script)


def cpu_ns(instance):
    pid = subprocess.check_output(["pgrep", "-f", f"sidecar .*--instance {instance}"], text=True).strip()
    return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{pid}/task").glob("*/schedstat"))


with dev_platform(ATOLL, manifest(), "--sandbox") as platform:
    ids = {one["service"]: one["id"] for one in platform.query("instances")}
    on_both("postgres", "pgbench -U app -i postgres")
    for kind, load in LOADS:
        pair, shares = [ids[f"{kind}-tcp"], ids[f"{kind}-{kind}"]], []
        for _ in range(ROUNDS):
            before = [cpu_ns(one) for one in pair]
            on_both(kind, load)
            plain, counted = (cpu_ns(one) - earlier for one, earlier in zip(pair, before, strict=True))
            shares.append(100 * (counted - plain) / counted)
        print(f"{load}: {statistics.median(shares):.1f} % ({min(shares):.1f} to {max(shares):.1f})", flush=True)
