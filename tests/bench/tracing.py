#!/usr/bin/env python3
"""Measures what tracing costs each hop, with a collector that works and with one that hangs. See docs/explanation/performance.md."""
import http.server
import os
import pathlib
import statistics
import sys
import threading
import time
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform
from lab.processes import run

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("h2load", "node")
COUNT, ROUNDS = (500, 1) if SHORT else (60_000, 5)
APP = """manifest = 1
app = "suite"
[regions]
fra = { min = 1 }
[service.web]
run = ["node", "-e", "require('http').createServer((_, r) => r.end('x'.repeat(1024))).listen(process.env.PORT, '127.0.0.1')"]
public = true
"""


class Collector(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        if self.path.startswith("/hangs"):
            return time.sleep(30)
        self.close_connection = False
        self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


def nodes():
    return {node["roles"][0]: node for node in platform.state()["nodes"]}


def usage(pid):
    """Processor time in seconds, and resident memory in MiB."""
    stat = pathlib.Path(f"/proc/{pid}/stat").read_text().split()
    return (int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK"), int(stat[23]) * os.sysconf("SC_PAGESIZE") >> 20


def spans(what):
    lines = (line for node in nodes().values() for line in urllib.request.urlopen(f"http://{node['admin']}/metrics"))
    return sum(int(line.split()[-1]) for line in lines if line.startswith(f"atoll_otlp_{what}_total".encode()))


def measure(sample, path=""):
    """Microseconds for a request at each hop."""
    url = f"http://127.0.0.1:{server.server_port}/{path}"
    telemetry = f"[telemetry]\nendpoint = '{url}'\nsignals = ['traces']\nsample = '{sample}'" if sample else ""
    platform.deploy(APP + telemetry)
    before = {hop: usage(pid)[0] for hop, pid in pids.items()}
    said = run("h2load", f"-n{COUNT}", "-c4", "-m16", f"--connect-to={address}:{port}", f"https://suite.localhost:{port}/users/7")
    assert f" {COUNT} 2xx" in said, said
    return {hop: (usage(pid)[0] - before[hop]) / COUNT * 1e6 for hop, pid in pids.items()}


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Collector)
threading.Thread(target=server.serve_forever, daemon=True).start()
with dev_platform(ATOLL, APP) as platform:
    address, port = platform.edge_address()
    # An access log would cost more than what is measured.
    platform.disable_access_log("fra1-edge")
    pids = {role: nodes()[role]["pid"] for role in ("edge", "gateway", "host")}
    pids["sidecar"] = int(run("pgrep", "-P", str(pids["host"]), "-f", " sidecar "))
    # The settings take turns, since the machine's speed drifts.
    rounds = [{sample: measure(sample) for sample in (None, "1%", "100%")} for _ in range(ROUNDS)]
    for sample in rounds[0]:
        medians = {hop: round(statistics.median(one[sample][hop] for one in rounds), 1) for hop in pids}
        print(f"{sample or 'off'}: {medians}, {sum(medians.values()):.1f} µs in all")
    for _ in range(3):
        print(f"{spans('exported')} spans exported, {spans('dropped')} dropped; MiB:", {hop: usage(pid)[1] for hop, pid in pids.items()})
        print(f"100%, and the collector hangs: {sum(measure('100%', 'hangs').values()):.1f} µs in all")
