#!/usr/bin/env python3
"""Measures what a volume's disk image costs PostgreSQL, with pgbench.

Two equal databases take turns, one with a `size` and one in a plain folder. Needs root, loop devices and PostgreSQL.
"""

import re
import statistics
import subprocess
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("namespaces", "postgresql", "loop", "ext4")
ROUNDS, SECONDS, SCALE = (1, 1, 1) if SHORT else (7, 3, 20)
PATH = "PATH=$(echo /usr/lib/postgresql/*/bin):$PATH"
SERVER = f"{PATH}; initdb -U app $VOLUME_DATA/pg && exec postgres -k /tmp -D $VOLUME_DATA/pg"
SIZES = {"folder": "", "image": ', size = "3GiB"'}


def manifest():
    text = 'manifest = 1\napp = "suite"\nregions.fra.min = 1\n'
    for name, size in SIZES.items():
        text += f'[service.{name}]\nrun = ["sh", "-c", "{SERVER.replace("$", "$$")}"]\nfiles = []\nbackup = false\n'
        text += f'port = 5432\nprotocol = "tcp"\nstop_signal = "SIGINT"\nvolume = [{{ name = "data"{size} }}]\n'
    return text


def pgbench(name, options):
    """It uses the Unix socket, so no proxy takes part."""
    return platform.cli("exec", f"suite/{name}", "--", "sh", "-c", f"{PATH}; pgbench -h /tmp -U app {options} postgres")


def compare(load):
    rounds = [[float(re.findall(r"tps = (\S+)", pgbench(name, f"-n {load} -T {SECONDS}"))[0]) for name in SIZES] for _ in range(ROUNDS)]
    folder, image = map(statistics.median, zip(*rounds, strict=True))
    ratios = sorted(image / folder for folder, image in rounds)
    print(f"pgbench {load}: {folder:.0f} and {image:.0f} tps; {statistics.median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})", flush=True)


with dev_platform(ATOLL, None, "--sandbox") as platform:
    config = platform.data / "nodes/fra1-host.toml"
    config.write_text(config.read_text().replace("[host]\n", "[host]\nhard_disk_limits = true\n"))
    platform.restart_node("fra1-host")
    try:
        platform.deploy(manifest())
        assert list(platform.data.glob("nodes/*/volumes/*.img"))
        for service in SIZES:
            pgbench(service, f"-i -s {SCALE}")
        for options in "-c 1", "-c 8", "-c 8 -S":
            compare(options)
    finally:
        for file in list(platform.data.glob("nodes/*/volumes/*.img")):
            subprocess.run(["umount", "--lazy", file.with_suffix("")], check=False)
