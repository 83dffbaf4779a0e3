#!/usr/bin/env python3
"""Measures the memory of idle sidecars that have each served requests: sidecars.py [COUNT]. See README.md."""
import http.client
import json
import os
import pathlib
import re
import socket
import ssl
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform

parser = benchmark.parser(__doc__)
parser.add_argument("count", nargs="?", type=int, default=10)
OPTIONS = parser.parse_args()
ATOLL = benchmark.prepare()
COUNT = 2 if OPTIONS.short else OPTIONS.count
HOST = "suite.localhost"
MANIFEST = f"""manifest = 1
app = "suite"
[regions]
fra = {{ min = {COUNT} }}
[service.web]
run = ["sh", "-c", "exec python3 -m http.server --bind 127.0.0.1 $PORT"]
public = true
"""


def sidecars(folder):
    """The sidecars whose host has its data in this folder."""
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        try:
            arguments = (process / "cmdline").read_text().split("\0")
        except OSError:
            continue
        if arguments[1:2] == ["sidecar"] and any(argument.startswith(str(folder)) for argument in arguments):
            yield process


def mib(process, field):
    text = (process / "status").read_text() + (process / "smaps_rollup").read_text()
    return int(re.search(rf"^{field}:\s+(\d+) kB", text, re.MULTILINE)[1]) / 1024


with dev_platform(ATOLL, MANIFEST) as platform:
    client = http.client.HTTPConnection(HOST)
    plain = socket.create_connection(platform.edge_address())
    client.sock = ssl._create_unverified_context().wrap_socket(plain, server_hostname=HOST)
    for _ in range(20 * COUNT):
        client.request("GET", "/", headers={"cache-control": "no-store"})
        response = client.getresponse()
        response.read()
        assert response.status == 200, response.status
    time.sleep(0 if OPTIONS.short else 15)
    found = list(sidecars(platform.folder))
    assert len(found) == COUNT, f"{len(found)} sidecars"
    print(f"{COUNT} of {os.readlink(found[0] / 'exe')}, medians:")
    for field in ("VmRSS", "RssAnon", "RssFile", "Pss"):
        print(f"{field}: {statistics.median(mib(process, field) for process in found):.1f} MiB")
