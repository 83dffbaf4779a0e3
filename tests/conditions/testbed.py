"""Atoll and nginx in one network namespace, and for each client another one behind a link of its own."""

import contextlib
import itertools
import json
import signal
from dataclasses import dataclass
from pathlib import Path

from lab import network, nginx
from lab.network import inside
from lab.platforms import DevPlatform
from lab.processes import Process, attempt, run, until
from lab.suite import ROOT

HERE = Path(__file__).resolve().parent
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
    access_log off; {temp_paths}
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


def namespace(name):
    # A link-local address would appear seconds after its link, and Chromium ends its requests at such a change.
    return network.namespace(name, *network.packaged_sysctls(), "net.ipv6.conf.default.disable_ipv6=1")


class Testbed:
    """Both servers, each with its own copy of the app."""

    def __init__(self, servers, folder, atoll):
        self.servers, self.folder, self.atoll = servers, folder, atoll
        self.begun, self.numbers = folder / "begun", itertools.count(1)
        self.python = ROOT / "target/grpcio/bin/python"
        self.environment = {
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

    def run(self, *command):
        return run(*inside(self.servers, *command), cwd=self.folder, env=self.environment)

    def start(self, name, *command, **environment):
        return Process(name, inside(self.servers, *command), self.folder, self.environment | environment)

    def start_atoll(self):
        options = ["--regions", "fra,was", "--wan", "--https-port", PORTS["atoll"]]
        self.platform = DevPlatform(self.atoll, self.folder, *options, namespace=self.servers)
        self.platform.wait_until_ready()
        paths = {"app": HERE / "app.js", "grpc": HERE / "grpc_peer.py", "python": self.python, "begun": self.begun}
        paths["packages"] = Path(self.environment["NODE_PATH"])
        self.platform.deploy(MANIFEST.format(**{name: json.dumps(str(path)) for name, path in paths.items()}))
        # `atoll dev` listens on loopback only. NAT would not do: it breaks the checksums of segmented UDP.
        config, port = self.folder / "data/nodes/fra1-edge.toml", PORTS["atoll"]
        config.write_text(config.read_text().replace(f'"127.0.0.1:{port}"', f'"127.0.0.1:{port}", "{ADDRESS}:{port}"'))
        self.platform.restart_node("fra1-edge")
        request = ["curl", "-sk", "-w", "%{http_code}", "--connect-to", f"::{ADDRESS}:", "https://files.localhost/"]
        until("the edge serves", lambda: attempt(*inside(self.servers, *request)).stdout == "200", 180)

    def start_nginx(self):
        names = "subjectAltName=DNS:files.localhost,DNS:grpc--files.localhost"
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "nginx.key"]
        self.run("openssl", "req", "-x509", *key, "-out", "nginx.pem", "-subj", "/CN=nginx", "-addext", names)
        (self.folder / "nginx.conf").write_text(NGINX.format(port=PORTS["nginx"], temp_paths=nginx.TEMP_PATHS))
        self.start("app", "node", HERE / "app.js", PORT="9001")
        self.start("grpc", self.python, HERE / "grpc_peer.py", "serve", PORT="9002")
        self.nginx = self.start("nginx", "nginx", "-e", "stderr", "-p", self.folder, "-c", self.folder / "nginx.conf")
        ports = [f":{port} " for port in (9001, 9002, PORTS["nginx"])]
        self.nginx.wait_until("nginx and its apps listen", lambda: all(port in self.run("ss", "-Hltn") for port in ports))

    def restart(self):
        """Begins a hot restart of the edge, and a reload of nginx."""
        self.nginx.send_signal(signal.SIGHUP)
        self.platform.restart_node("fra1-edge")

    @contextlib.contextmanager
    def client(self, link):
        """Yields a namespace that reaches the servers over `link`."""
        number = next(self.numbers)
        net = f"198.{18 + number // 256}.{number % 256}"
        with namespace(f"{self.servers}-{number}") as name:
            ends = (self.servers, f"line{number}", f"{net}.1/24"), (name, "line", f"{net}.2/24")
            shape = link.round_trip_ms / 2, 0, link.loss_percent, link.mbit_per_second
            with network.start_link(f"line{number}", self.folder, *ends, *shape):
                network.ip(f"-n {name} route add default via {net}.1")
                yield name
