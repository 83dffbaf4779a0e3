#!/usr/bin/env python3
"""Measures a static site of 10,000 files: the time of a deploy, and the edge's CPU time beside nginx. See README.md."""

import os
import pathlib
import random
import statistics
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.nginx import TEMP_PATHS
from lab.platforms import dev_platform
from lab.processes import Process, free_port

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("h2load", "nginx")
FILES, ROUNDS = (100, 1) if SHORT else (10_000, 5)
# The name, the files that are requested in turn, h2load's options, and the number of requests.
SCENARIOS = [
    (f"{FILES:,} files of 2 KiB, HTTP/2", [f"{number}.png" for number in range(FILES)], ["-m", "10"], 200_000),
    (f"{FILES:,} files of 2 KiB, HTTP/1.1", [f"{number}.png" for number in range(FILES)], ["--h1"], 100_000),
    ("100 KiB, HTTP/2", ["medium.png"], ["-m", "10"], 20_000),
    ("32 MiB, HTTP/2", ["large.mp4"], [], 64),
]
NGINX = """daemon off; master_process off; pid nginx.pid; events {{}}
http {{ access_log off; keepalive_requests 10000000; sendfile on; open_file_cache max=12000; {temp_paths}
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


def start_nginx(folder: pathlib.Path) -> tuple[Process, int]:
    port = free_port()
    (folder / "nginx.conf").write_text(NGINX.format(port=port, temp_paths=TEMP_PATHS))
    subprocess.run("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a -keyout - >nginx.pem",
                   shell=True, cwd=folder, check=True, capture_output=True)
    nginx = Process("nginx", ["nginx", "-e", "stderr", "-p", folder, "-c", folder / "nginx.conf"], folder)
    nginx.wait_for_port(port)
    return nginx, port


def main() -> None:
    with dev_platform(ATOLL) as platform:
        folder, app, port = platform.folder, platform.app, platform.edge_address()[1]

        def deploy_s() -> float:
            (app / "dist/index.html").write_text(str(time.time()))
            began = time.monotonic()
            platform.cli("deploy")
            return time.monotonic() - began

        write_site(app)
        print(f"the first deploy: {deploy_s():.1f} s")
        print("a deploy of one changed file:", shown([deploy_s() for _ in range(ROUNDS)], "s"), flush=True)
        # `atoll dev` gives the edge an access log, and nginx has none here.
        platform.disable_access_log("fra1-edge")
        edge = platform.node("fra1-edge")["pid"]
        nginx, nginx_port = start_nginx(app)
        with nginx:
            for name, files, options, count in SCENARIOS:
                count = max(8, count // 200) if SHORT else count
                urls = folder / "urls"
                urls.write_text("".join(f"https://suite.localhost/{file}\n" for file in files))
                servers = [(edge, int(port)), (nginx.pid, nginx_port)]
                # The first round fills the caches.
                rounds = [[request_us(*server, urls, options, count) for server in servers] for _ in range(ROUNDS + 1)]
                ours, theirs = (shown(list(times), "µs") for times in zip(*rounds[1:], strict=True))
                print(f"{name}: the edge {ours}, nginx {theirs}", flush=True)


if __name__ == "__main__":
    main()
