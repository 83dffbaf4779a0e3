#!/usr/bin/env python3
"""Measures a static site of 10,000 files: the time of a deploy, and the edge's CPU time beside nginx. See README.md."""

import json
import os
import pathlib
import random
import re
import signal
import socket
import statistics
import subprocess
import sys
import time
from typing import Any

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "suites"))
from platform_for_suites import ROOT, platform, until

ATOLL = str(pathlib.Path(os.environ.get("ATOLL_BIN", ROOT / "target/release/atoll")).resolve())
FILES, ROUNDS = 10_000, 5
# The name, the files that are requested in turn, h2load's options, and the number of requests.
SCENARIOS = [
    ("10,000 files of 2 KiB, HTTP/2", [f"{number}.png" for number in range(FILES)], ["-m", "10"], 200_000),
    ("10,000 files of 2 KiB, HTTP/1.1", [f"{number}.png" for number in range(FILES)], ["--h1"], 100_000),
    ("100 KiB, HTTP/2", ["medium.png"], ["-m", "10"], 20_000),
    ("32 MiB, HTTP/2", ["large.mp4"], [], 64),
]
NGINX = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{ access_log off; keepalive_requests 10000000; sendfile on; open_file_cache max=12000;
  server {{ listen 127.0.0.1:{port} ssl http2; root dist; ssl_protocols TLSv1.3;
            ssl_certificate nginx.pem; ssl_certificate_key nginx.pem; }} }}
"""


def write_site(folder: pathlib.Path) -> None:
    (folder / "dist").mkdir()
    sizes = {f"{number}.png": 2 << 10 for number in range(FILES)} | {"medium.png": 100 << 10, "large.mp4": 32 << 20}
    for name, size in sizes.items():
        (folder / "dist" / name).write_bytes(random.randbytes(size))
    (folder / "atoll.toml").write_text('manifest = 1\napp = "suite"\n[service.web]\nstatic = "dist"\npublic = true\n')


def cpu_s(pid: int) -> float:
    """Includes threads that have ended."""
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def request_us(pid: int, port: int, urls: pathlib.Path, options: list[str], count: int) -> float:
    before = cpu_s(pid)
    said = subprocess.check_output(
        ["h2load", "-n", str(count), "-c", "8", "-i", urls, "-B", f"https://suite.localhost:{port}",
         "--connect-to", f"127.0.0.1:{port}", "--tls13-ciphers", "TLS_AES_128_GCM_SHA256", *options], text=True)
    assert f" {count} 2xx" in said, said
    return (cpu_s(pid) - before) / count * 1e6


def shown(values: list[float], unit: str) -> str:
    return f"{statistics.median(values):,.1f} {unit} ({min(values):,.1f} to {max(values):,.1f})"


def start_nginx(folder: pathlib.Path) -> tuple[subprocess.Popen[bytes], int]:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    (folder / "nginx.conf").write_text(NGINX.format(port=port))
    subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout - >nginx.pem",
                   shell=True, cwd=folder, check=True, capture_output=True)
    nginx = subprocess.Popen(["nginx", "-e", "stderr", "-p", folder, "-c", folder / "nginx.conf"])
    until("nginx listens", (folder / "nginx.pid").exists)
    return nginx, port


def restart_without_log(folder: pathlib.Path) -> int:
    """`atoll dev` gives the edge an access log, and nginx has none here. Returns the edge's new pid."""

    def edge() -> dict[str, Any]:
        return next(node for node in json.loads((folder / "data/dev.json").read_text())["nodes"] if node["name"] == "fra1-edge")

    config, before = folder / "data/nodes/fra1-edge.toml", edge()["pid"]
    config.write_text(re.sub(r"(?m)^access_log = .*$", "", config.read_text()))
    os.kill(before, signal.SIGKILL)
    until("the edge is back", lambda: edge()["pid"] not in (before, 0, None)
          and subprocess.run(["curl", "-sfo/dev/null", f"{edge()['admin']}/readyz"], check=False).returncode == 0)
    return int(edge()["pid"])


def main() -> None:
    idle = 'manifest = 1\napp = "suite"\n[regions]\nfra = { min = 1 }\n[service.web]\nrun = ["sleep", "9"]\nport = false\n'
    with platform(lambda _: idle) as (folder, _, port):
        told, app = json.loads((folder / "data/dev.json").read_text()), folder / "app"
        environment = {**os.environ, "ATOLL_API": told["api"], "ATOLL_TOKEN": told["token"]}

        def deploy_s() -> float:
            (app / "dist/index.html").write_text(str(time.time()))
            began = time.monotonic()
            subprocess.run([ATOLL, "deploy"], cwd=app, env=environment, check=True, capture_output=True)
            return time.monotonic() - began

        write_site(app)
        print(f"the first deploy: {deploy_s():.1f} s")
        print("a deploy of one changed file:", shown([deploy_s() for _ in range(ROUNDS)], "s"), flush=True)
        edge = restart_without_log(folder)
        nginx, nginx_port = start_nginx(app)
        try:
            for name, files, options, count in SCENARIOS:
                urls = folder / "urls"
                urls.write_text("".join(f"https://suite.localhost/{file}\n" for file in files))
                servers = [(edge, int(port)), (nginx.pid, nginx_port)]
                # The first round fills the caches.
                rounds = [[request_us(*server, urls, options, count) for server in servers] for _ in range(ROUNDS + 1)]
                ours, theirs = (shown(list(times), "µs") for times in zip(*rounds[1:], strict=True))
                print(f"{name}: the edge {ours}, nginx {theirs}", flush=True)
        finally:
            nginx.terminate()
            nginx.wait()


if __name__ == "__main__":
    main()
