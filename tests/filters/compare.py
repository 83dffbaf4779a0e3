"""Checks that the example filters do the same in Atoll and in Envoy, and measures what the smallest one costs."""

import argparse
import hmac
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import textwrap
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lab import suite
from lab.platforms import dev_platform
from lab.processes import Process, attempt, free_port, run, until
from lab.suite import ROOT

WASM_TARGET = "wasm32-unknown-unknown"
MODULES = ROOT / f"target/filters/{WASM_TARGET}/release/examples"
SERVER = ROOT / "tests/clients/scripted_server.py"
KEY = "a key for links"
CONFIGS = {"gate": "", "signed_urls": KEY, "ab_test": "50", "html_rewrite": "<footer>Staging</footer>"}
# Both proxies answer /fixed by themselves, so that the rest of the path adds no noise.
APP = f"""manifest = 1
app = "suite"
regions.fra.min = 1
[service.web]
run = ["python3", "{SERVER}", "$PORT"]
public = true
[[host]]
route = [{{ match = {{ path = "/fixed" }}, respond = {{ status = 200, body = "fixed" }} }}]
"""
EXTENSIONS = "type.googleapis.com/envoy.extensions.filters."


@dataclass
class Proxy:
    origin: str
    address: str
    pid: int

    def get(self, path, *options):
        command = ["curl", "-ski", "--compressed", "--connect-to", f"::{self.address}", *options, self.origin + path]
        head, _, body = subprocess.run(command, capture_output=True, text=True, check=False).stdout.partition("\n\n")
        return head.lower(), body

    def cpu_ns(self):
        return sum(int(path.read_text().split()[0]) for path in Path(f"/proc/{self.pid}/task").glob("*/schedstat"))

    def cost_us(self, count=30_000):
        before = self.cpu_ns()
        said = run("h2load", f"-n{count}", "-c4", "-m16", f"--connect-to={self.address}", self.origin + "/fixed")
        assert f" {count} 2xx" in said, said
        return (self.cpu_ns() - before) / count / 1000


def start(stack, *command):
    return stack.enter_context(Process(Path(command[0]).name, command, Path.cwd().parent)).pid


def build_examples():
    run("cargo", "build", "--manifest-path", "examples/filters/Cargo.toml", "--locked", "--release", "--examples",
        "--target", WASM_TARGET, "--target-dir", "target/filters", cwd=ROOT)


def need_wasm_target():
    libraries = shutil.which("rustc") and attempt("rustc", "--print", "target-libdir", "--target", WASM_TARGET).stdout
    if not (libraries and Path(libraries.strip()).is_dir()):
        suite.skip(f"Rust's WebAssembly target (run `rustup target add {WASM_TARGET}`)")


def envoy(stack, upstream, name):
    def at(port):
        return {"socket_address": {"address": "127.0.0.1", "port_value": port}}

    def extension(kind, **config):
        return {"name": kind, "typed_config": {"@type": EXTENSIONS + kind, **config}}

    port, filters = free_port(), [extension("http.router.v3.Router")]
    if name:
        vm = {"runtime": "envoy.wasm.runtime.v8", "code": {"local": {"filename": str(MODULES / f"{name}.wasm")}}}
        text = {"@type": "type.googleapis.com/google.protobuf.StringValue", "value": CONFIGS[name]}
        filters.insert(0, extension("http.wasm.v3.Wasm", config={"vm_config": vm, "configuration": text}))
    routes = [
        {"match": {"path": "/fixed"}, "direct_response": {"status": 200, "body": {"inline_string": "fixed"}}},
        {"match": {"prefix": "/"}, "route": {"cluster": "app"}},
    ]
    hosts = {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": routes}]}
    manager = extension("network.http_connection_manager.v3.HttpConnectionManager", stat_prefix="a", route_config=hosts, http_filters=filters)
    endpoints = {"cluster_name": "app", "endpoints": [{"lb_endpoints": [{"endpoint": {"address": at(upstream)}}]}]}
    resources = {
        "listeners": [{"address": at(port), "filter_chains": [{"filters": [manager]}]}],
        "clusters": [{"name": "app", "load_assignment": endpoints}],
    }
    program = next(ROOT.glob("target/grpcio/lib/*/site-packages/envoy/_bin/envoy"))
    pid = start(stack, program, "--disable-hot-restart", "--concurrency", "1", "--config-yaml", json.dumps({"static_resources": resources}))
    proxy = Proxy(f"http://localhost:{port}", f"127.0.0.1:{port}", pid)
    until("Envoy answers", lambda: proxy.get("/fixed")[0])
    return proxy


def check_gate(proxy):
    head, body = proxy.get("/open")
    assert "x-plugin: 1" in head and json.loads(body)["headers"]["x-seen"] == "1", (head, body)
    head, body = proxy.get("/closed")
    assert " 403" in head and "x-plugin: 1" in head and body == "closed", (head, body)


def check_signed_urls(proxy):
    def link(seconds):
        signed = f"/downloads/cached?expires={int(time.time()) + seconds}"
        return f"{signed}&signature={hmac.new(KEY.encode(), signed.encode(), 'sha256').hexdigest()}"

    assert json.loads(proxy.get(link(600))[1])["path"] == "/downloads/cached"
    for wrong in link(-5), link(600)[:-1], link(600).replace("cached", "other"), "/downloads/cached":
        assert " 403" in proxy.get(wrong)[0], wrong


def check_ab_test(proxy):
    seen = set()
    for _ in range(30):
        head, body = proxy.get("/shop/cached", "-H", "x-variant: forged")
        seen.add(variant := json.loads(body)["headers"]["x-variant"])
        assert f"set-cookie: variant={variant};" in head, head
    assert seen == {"a", "b"}
    head, body = proxy.get("/shop/cached", "-b", "other=1; variant=b")
    assert "set-cookie" not in head and json.loads(body)["headers"]["x-variant"] == "b"


def check_html_rewrite(proxy):
    for _ in range(3):
        assert proxy.get("/pages/cached.html")[1].endswith("</p><footer>Staging</footer></body></html>")
    assert json.loads(proxy.get("/pages/data")[1])["path"] == "/pages/data"


def deploy(platform, app, filters):
    platform.deploy(APP.replace('"suite"', f'"{app}"') + filters)
    edge = platform.state()["edges"][0]
    return Proxy(f"https://{app}.localhost:{edge['https'].split(':')[1]}", edge["https"], edge["pid"])


def measure(pairs, rounds):
    costs = [{name: [proxy.cost_us() for proxy in pair] for name, pair in pairs.items()} for _ in range(rounds + 1)][1:]
    for name in pairs:
        bare, added = [one[name][0] for one in costs], [one[name][1] - one[name][0] for one in costs]
        spread = f"{min(added):.1f} to {max(added):.1f}"
        print(f"{name}: {statistics.median(bare):.1f} µs a request, and the filter adds {statistics.median(added):.1f} ({spread})")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7, help="of the measurement; 0 only checks")
    rounds = parser.parse_args().rounds
    need_wasm_target()
    atoll = suite.find_atoll("release" if rounds else "debug")
    suite.need("basics", "grpc", *["h2load"] * bool(rounds))
    build_examples()
    with dev_platform(atoll, APP) as platform, ExitStack() as stack:
        upstream = free_port()
        os.chdir(platform.app)
        for name in CONFIGS:
            shutil.copy(MODULES / f"{name}.wasm", ".")
        start(stack, sys.executable, SERVER, str(upstream))
        platform.cli("secrets", "set", "url-key", stdin=KEY)
        guide = re.findall(r"    \[\[host\]\]\n(?:    .*\n|\n)+", (ROOT / "docs/guides/traffic/filters.md").read_text())[0]
        examples, gate = deploy(platform, "examples", textwrap.dedent(guide)), deploy(platform, "gate", 'filter = [{ wasm = "gate.wasm" }]')
        envoys = {name: envoy(stack, upstream, name) for name in CONFIGS}
        for name, check in zip(CONFIGS, (check_gate, check_signed_urls, check_ab_test, check_html_rewrite), strict=True):
            check(gate if name == "gate" else examples)
            check(envoys[name])
            print(f"{name}: the same in Atoll and in Envoy", flush=True)
        assert "assigned_b = " in platform.cli("protection", "examples")
        if rounds:
            measure({"Atoll": (deploy(platform, "suite", ""), gate), "Envoy": (envoy(stack, upstream, None), envoys["gate"])}, rounds)


if __name__ == "__main__":
    main()
