#!/usr/bin/env python3
"""Measures what a private network costs an instance, beside the host's network and slirp4netns. See README.md."""

import contextlib
import os
import pathlib
import re
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Iterator

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.nginx import TEMP_PATHS
from lab.platforms import DevPlatform, dev_platform
from lab.processes import until

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("namespaces", "tun", "busybox", "h2load", "nginx", "slirp4netns")
ROUNDS, CALLS, CONNECTIONS, IDLE, STARTS = (1, 500, 100, 2, 1) if SHORT else (7, 30_000, 3_000, 30, 15)
DOWNLOAD_BYTES = 1 << (24 if SHORT else 30)
MANIFEST = """manifest = 1
app = "suite"
[regions]
fra = {{ min = 1 }}
[service.web]
run = ["sleep", "3600"]
port = false
calls = ["api"]
[service.api]
run = ["sh", "-c", '''echo "daemon off; master_process off; pid api.pid; events {{}}
  http {{ access_log off; keepalive_requests 1000000; {temp_paths}
  server {{ listen 127.0.0.1:$PORT; return 200 ok; }} }}" > api.conf; exec nginx -e stderr -p . -c api.conf''']
[service.idle]
run = ["sh", "-c", "touch started-$ATOLL_INSTANCE; exec busybox httpd -f -p 127.0.0.1:$PORT"]
regions = {{ fra = {{ min = {idle} }} }}
stop_timeout = "100ms"
[service.caller]
run = ["sh", "-c", "touch started-$ATOLL_INSTANCE; exec busybox httpd -f -p 127.0.0.1:$PORT"]
calls = ["api"]
stop_timeout = "100ms"
"""
# Runs a command, and prints the CPU time that it has taken, in seconds.
TIMED = [
    "python3",
    "-c",
    "import os, subprocess, sys; print(sum(os.wait4(subprocess.Popen(sys.argv[1:]).pid, 0)[2][:2]))",
]


class AppProbe:
    """Measures the app on one platform."""

    def __init__(self, platform: DevPlatform, api_url: str) -> None:
        self.platform, self.folder, self.api_url = platform, platform.folder, api_url

    def instances(self, service: str) -> list[dict[str, str]]:
        every = self.platform.query("status", "suite")["instances"]
        return [one for one in every if one["service"] == service and one["state"] == "healthy"]

    def run(self, command: str) -> tuple[float, str]:
        """The CPU time of a command beside `web`, of `api`, and of their sidecars; and the command's output."""
        web, api = self.instances("web")[0], self.instances("api")[0]
        pids = [int(pid) for pid in (web["sidecar_pid"], api["sidecar_pid"], api["pid"])]
        before = sum(map(cpu_s, pids))
        said = self.platform.cli("exec", "suite/web", "--", *TIMED, "sh", "-c", command)
        return sum(map(cpu_s, pids)) - before + float(said.split()[-1]), said

    def call_us(self, count: int, options: str) -> float:
        took, said = self.run(f"exec h2load --h1 -n {count} -c 8 {options} {self.api_url}")
        assert f" {count} 2xx" in said, said
        return took / count * 1e6

    def start_ms(self, service: str) -> float:
        """From the creation of a new instance's folder until its program runs."""
        self.platform.cli("restart", f"suite/{service}")
        name = self.instances(service)[-1]["id"]
        own = self.folder / "data/nodes/fra1-host/instances" / name
        born = float(subprocess.check_output(["stat", "-c", "%.6W", own]))
        return ((self.folder / "app" / f"started-{name}").stat().st_mtime - born) * 1e3

    def idle_mib(self) -> tuple[float, float]:
        """What one more instance takes: in its sidecar, and in the kernel."""
        before = kernel_mib()
        self.platform.deploy(MANIFEST.format(idle=IDLE + 1, temp_paths=TEMP_PATHS))
        time.sleep(0 if SHORT else 10)
        status = [pathlib.Path(f"/proc/{one['sidecar_pid']}/status") for one in self.instances("idle")]
        return statistics.median(field_mib(one, "RssAnon") for one in status), (kernel_mib() - before) / IDLE


def cpu_s(pid: int) -> float:
    return sum(int(task.read_text().split()[0]) for task in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9


def field_mib(file: pathlib.Path, field: str) -> float:
    return int(re.findall(rf"^{field}:\s+(\d+) kB", file.read_text(), re.MULTILINE)[0]) / 1024


def kernel_mib() -> float:
    return sum(field_mib(pathlib.Path("/proc/meminfo"), field) for field in ("SUnreclaim", "Percpu", "VmallocUsed"))


@contextlib.contextmanager
def started(option: str, api_url: str) -> Iterator[AppProbe]:
    manifest = MANIFEST.format(idle=1, temp_paths=TEMP_PATHS)
    with dev_platform(ATOLL, manifest, option, "--min-healthy-time", "0s") as platform:
        yield AppProbe(platform, api_url)


def serve_downloads() -> int:
    """Gives each client one download, and returns the port."""
    server = socket.create_server(("127.0.0.1", 0))

    def serve() -> None:
        for _ in range(2 * ROUNDS):
            with server.accept()[0] as client:
                client.recv(4096)
                client.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % DOWNLOAD_BYTES)
                for _ in range(1024):
                    client.sendall(bytes(DOWNLOAD_BYTES // 1024))

    threading.Thread(target=serve, daemon=True).start()
    return int(server.getsockname()[1])


def slirp_download_s(port: int) -> float:
    """With the MTU that podman uses."""
    with subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE) as holder:
        network = f"/proc/{holder.pid}/ns/net"
        until("the namespace exists", lambda: os.readlink(network) != os.readlink("/proc/self/ns/net"))
        command = ["slirp4netns", "--configure", "--mtu=65520", "--ready-fd=1", str(holder.pid), "tap0"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as slirp:
            try:
                until("it has a route", lambda: "tap0" in pathlib.Path(f"/proc/{holder.pid}/net/route").read_text())
                time.sleep(0.2)
                before = cpu_s(slirp.pid)
                curl = ["curl", "-fsS", "-o", "/dev/null", "-w", "%{size_download} ", f"10.0.2.2:{port}"]
                size, took = subprocess.check_output(["nsenter", f"--net={network}", *TIMED, *curl]).split()
                assert int(size) == DOWNLOAD_BYTES
                return cpu_s(slirp.pid) - before + float(took)
            finally:
                slirp.terminate()


def download_s(isolated: AppProbe, port: int) -> float:
    took, said = isolated.run(f"exec curl -fsS -o /dev/null -w '%{{size_download}} ' host.internal:{port}")
    assert int(said.split()[0]) == DOWNLOAD_BYTES
    return took


def show(what: str, pairs: list[tuple[float, float]]) -> None:
    cells = [f"{statistics.median(one):.2f} ({min(one):.2f} to {max(one):.2f})" for one in zip(*pairs, strict=True)]
    print(f"| {what} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    with started("--no-isolate", "$API_URL") as shared, started("--isolate", "http://api") as isolated:
        print("| median (range) | without | with a private network |\n| --- | --- | --- |")
        for what, service in (("with", "caller"), ("without", "idle")):
            pairs = [(shared.start_ms(service), isolated.start_ms(service)) for _ in range(STARTS)]
            show(f"until a program {what} `calls` runs, ms", pairs)
        for what, count, options in (("kept connections", CALLS, ""), ("new ones", CONNECTIONS, "-H connection:close")):
            pairs = [(shared.call_us(count, options), isolated.call_us(count, options)) for _ in range(ROUNDS)]
            show(f"CPU per call on {what}, µs", pairs)
        port = serve_downloads()
        pairs = [(slirp_download_s(port), download_s(isolated, port)) for _ in range(ROUNDS)]
        show("CPU per downloaded GiB, s (without: slirp4netns)", pairs)
        sidecar, kernel = zip(shared.idle_mib(), isolated.idle_mib(), strict=True)
        show("memory of an idle sidecar, MiB", [(sidecar[0], sidecar[1])])
        show("kernel memory per instance, MiB", [(kernel[0], kernel[1])])


if __name__ == "__main__":
    main()
