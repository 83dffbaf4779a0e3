"""Atoll and nginx in one network namespace, and for each client another one behind a link of its own."""

import contextlib
import itertools
import json
import os
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
ADDRESS = "198.51.100.1"
PORTS = {"atoll": 443, "nginx": 444}
# The app runs in another region than the edge, so that the tunnel has a round trip of its own.
MANIFEST = """manifest = 1
app = "files"
[regions]
was = {{ min = 1 }}
[service.web]
run = ["node", {app}]
env = {{ NODE_PATH = {packages}, BEGUN = {begun} }}
public = true
min_healthy_time = "1s"
timeout = {{ headers = "10m" }}
[service.grpc]
run = [{python}, {grpc}, "serve"]
env = {{ BEGUN = {begun} }}
protocol = "grpc"
public = true
min_healthy_time = "1s"
timeout = {{ headers = "10m" }}
"""
# It streams in both directions, as Atoll does, and has the same time limits.
NGINX = """daemon off; user root; pid nginx.pid; error_log nginx.log;
events {{ worker_connections 4096; }}
http {{
    access_log off; client_body_temp_path body; proxy_temp_path proxy;
    client_max_body_size 0; client_body_timeout 5m;
    map $http_upgrade $hop_connection {{ default upgrade; "" ""; }}
    server {{
        listen {port} ssl http2; ssl_certificate nginx.pem; ssl_certificate_key nginx.key;
        location /Files/ {{ grpc_pass 127.0.0.1:9002; grpc_read_timeout 10m; grpc_send_timeout 10m; }}
        location / {{
            proxy_pass http://127.0.0.1:9001; proxy_http_version 1.1; proxy_read_timeout 10m; proxy_send_timeout 10m;
            proxy_buffering off; proxy_request_buffering off;
            proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $hop_connection;
        }}
    }}
}}
"""
KEY_HASH = "openssl x509 -noout -pubkey | openssl pkey -pubin -outform der | openssl dgst -sha256 -binary | base64"


@dataclass(frozen=True)
class Link:
    mbit_per_second: float
    round_trip_ms: int
    loss_percent: float

    def __str__(self):
        return f"{self.mbit_per_second:g} Mbit/s, {self.round_trip_ms} ms, {self.loss_percent:g} % loss"


def until(what, holds, seconds=180):
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            sys.exit(f"not within {seconds} s: {what}")
        time.sleep(0.1)


def inside(namespace, *command):
    return ["ip", "netns", "exec", namespace, *map(str, command)]


@contextlib.contextmanager
def namespace(name):
    """Makes a network namespace with the package's socket buffers, and in the end stops what runs in it."""
    subprocess.run(["ip", "netns", "add", name], check=True)
    try:
        subprocess.run(["ip", "-n", name, "link", "set", "lo", "up"], check=True)
        lines = (ROOT / "infra/systemd/atoll.sysctl.conf").read_text().splitlines()
        settings = [line.replace(" = ", "=") for line in lines if line.startswith("net.ipv4.tcp_")]
        # A link-local address would appear seconds after its link, and Chromium ends its requests at such a change.
        settings.append("net.ipv6.conf.default.disable_ipv6=1")
        subprocess.run(inside(name, "sysctl", "-qew", *settings), check=True)
        yield name
    finally:
        for _ in range(3):
            for pid in subprocess.run(["ip", "netns", "pids", name], capture_output=True, check=False).stdout.split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
        subprocess.run(["ip", "netns", "del", name], check=False)


class Lab:
    """Both servers, each with its own copy of the app."""

    def __init__(self, servers, folder, atoll):
        self.servers, self.folder, self.atoll = servers, folder, atoll
        self.begun, self.numbers = folder / "begun", itertools.count(1)
        self.python = ROOT / "target/grpcio/bin/python"
        self.environment = {
            **os.environ,
            "HOME": str(folder),
            "NODE_PATH": str(ROOT / "target/clients-node/node_modules"),
            "BEGUN": str(self.begun),
            "ADDRESS": ADDRESS,
        }
        self.begun.mkdir()
        self.run("ip", "addr", "add", f"{ADDRESS}/32", "dev", "lo")
        self.start_atoll()
        self.start_nginx()
        shown = [f"openssl s_client -connect 127.0.0.1:{port} -servername files.localhost" for port in PORTS.values()]
        hashes = [self.run("sh", "-c", f"{show} </dev/null 2>/dev/null | {KEY_HASH}").strip() for show in shown]
        self.environment["KEY_HASHES"] = ",".join(hashes)
        self.ca = folder / "ca.pem"
        self.ca.write_text((folder / "data/public-ca.pem").read_text() + (folder / "nginx.pem").read_text())

    def run(self, *command, **environment):
        environment = {**self.environment, **environment}
        done = subprocess.run(
            inside(self.servers, *command), cwd=self.folder, env=environment, capture_output=True, text=True
        )
        if done.returncode:
            sys.exit(f"{command} has failed: {done.stdout}{done.stderr}")
        return done.stdout

    def start(self, name, *command, **environment):
        environment = {**self.environment, **environment}
        with open(self.folder / f"{name}.out", "wb") as log:
            return subprocess.Popen(inside(self.servers, *command), cwd=self.folder, env=environment, stdout=log, stderr=log)

    def platform(self):
        return json.loads((self.folder / "data/dev.json").read_text())

    def edge(self):
        return next(node for node in self.platform()["nodes"] if node["name"] == "fra1-edge")

    def start_atoll(self):
        options = ["--regions", "fra,was", "--wan", "--https-port", PORTS["atoll"], "--http-port", 0, "--no-context"]
        self.start("atoll", self.atoll, "dev", "--data", self.folder / "data", *options)
        until("Atoll is ready", lambda: "ready" in (self.folder / "atoll.out").read_text().splitlines())
        paths = {"app": HERE / "app.js", "grpc": HERE / "grpc_peer.py", "python": self.python, "begun": self.begun}
        paths["packages"] = Path(self.environment["NODE_PATH"])
        app = self.folder / "app/atoll.toml"
        app.parent.mkdir()
        app.write_text(MANIFEST.format(**{name: json.dumps(str(path)) for name, path in paths.items()}))
        told = self.platform()
        trust = {"ATOLL_CA": told["api_ca"]} if "api_ca" in told else {}
        self.run(self.atoll, "deploy", "--file", app, ATOLL_API=told["api"], ATOLL_TOKEN=told["token"], **trust)
        # `atoll dev` listens on loopback only. NAT would not do: it breaks the checksums of segmented UDP.
        config, port = self.folder / "data/nodes/fra1-edge.toml", PORTS["atoll"]
        config.write_text(config.read_text().replace(f'"127.0.0.1:{port}"', f'"127.0.0.1:{port}", "{ADDRESS}:{port}"'))
        self.restart_edge()
        request = ["curl", "-sk", "-w", "%{http_code}", "--connect-to", f"::{ADDRESS}:", "https://files.localhost/"]
        until("the edge serves", lambda: subprocess.run(inside(self.servers, *request), capture_output=True).stdout == b"200")

    def start_nginx(self):
        names = "subjectAltName=DNS:files.localhost,DNS:grpc--files.localhost"
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "nginx.key"]
        self.run("openssl", "req", "-x509", *key, "-out", "nginx.pem", "-subj", "/CN=nginx", "-addext", names)
        (self.folder / "nginx.conf").write_text(NGINX.format(port=PORTS["nginx"]))
        self.start("app", "node", HERE / "app.js", PORT="9001")
        self.start("grpc", self.python, HERE / "grpc_peer.py", "serve", PORT="9002")
        self.nginx = self.start("nginx", "nginx", "-p", self.folder, "-c", self.folder / "nginx.conf")
        ports = [f":{port} " for port in (9001, 9002, PORTS["nginx"])]
        until("nginx and its apps listen", lambda: all(port in self.run("ss", "-Hltn") for port in ports))

    def restart(self):
        """Begins a hot restart of the edge, and a reload of nginx."""
        self.nginx.send_signal(signal.SIGHUP)
        self.restart_edge()

    def restart_edge(self):
        before = self.edge()["pid"]
        os.kill(before, signal.SIGTERM)
        until("the edge is started again", lambda: self.edge()["pid"] not in (0, before))

    @contextlib.contextmanager
    def client(self, link):
        """Yields a namespace that reaches the servers over `link`."""
        number = next(self.numbers)
        net = f"198.{18 + number // 256}.{number % 256}"
        with namespace(f"{self.servers}-{number}") as name:
            ends = [self.servers, f"line{number}", f"{net}.1/24", name, "line", f"{net}.2/24"]
            shape = [link.round_trip_ms / 2, 0, link.loss_percent, link.mbit_per_second]
            command = inside(name, sys.executable, ROOT / "infra/lab/link.py", *ends, *shape)
            with subprocess.Popen(command, stdout=subprocess.PIPE) as line:
                try:
                    assert line.stdout and line.stdout.readline() == b"up\n"
                    subprocess.run(["ip", "-n", name, "route", "add", "default", "via", f"{net}.1"], check=True)
                    yield name
                finally:
                    line.kill()
