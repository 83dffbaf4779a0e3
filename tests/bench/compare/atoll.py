"""Atoll as a target: a platform of four nodes, to which the CLI deploys the apps."""

import json
from pathlib import Path

from lab import procfs
from lab.platforms import NodePlatform
from lab.processes import free_port, listens

from . import apps
from .model import Deployment, Endpoint, Scenario, Target
from .support import BENCH, find, render, require, run, wait_until

DOMAIN = "app.example.test"
JOINING_ROLES = ("edge", "gateway", "host")
PROTOCOLS = {"web": "http", "websocket": "http", "grpc": "grpc", "redis": "tcp", "bulk": "tcp"}


class AtollBuild(Target):
    def __init__(self, build: str, program: Path):
        self.name, self.title, self.program = f"atoll-{build}", f"Atoll, {build}", program.resolve()

    def version(self) -> str:
        return find(r"\d+\.\d+\S*", run(self.program, "--version"))[0]

    def setup(self, scenario: Scenario) -> str:
        return "platform"

    def deployment(self, root: Path, threads: int) -> Deployment:
        return AtollDeployment(self.program, root, threads)


class AtollDeployment(Deployment):
    def __init__(self, program: Path, root: Path, threads: int):
        super().__init__(root, threads)
        self.ports = {name: free_port() for name in ("EDGE", "PLAIN", "GW", "API", "PLANE", "SEED")}
        self.tcp_ports: dict[str, int] = {}
        api = f"http://127.0.0.1:{self.ports['API']}"
        self.platform = NodePlatform(program, self.folder, self.folder / "control", api=api)
        self.cleanup.callback(self.platform.stop)

    def start(self, scenarios: list[Scenario]) -> None:
        self.scenarios = scenarios
        self.apps = {scenario.app: apps.App(scenario.app, self.folder, self.content) for scenario in scenarios}
        self.tcp_ports = {kind: free_port() for kind in self.apps if PROTOCOLS[kind] == "tcp"}
        self.platform.start_control("control", self.node_config("control"))
        for role in JOINING_ROLES:
            self.platform.create_join_token(f"fra1-{role}", role, "fra")
            self.platform.start_node(role, self.node_config(role))
        self.platform.wait_for_nodes()
        self.platform.deploy(self.manifest())
        if any(PROTOCOLS[kind] == "http" for kind in self.apps):
            self.use_certificate("server")
        wait_until(lambda: all(map(listens, self.tcp_ports.values())), "the edge's TCP ports")

    def template(self, name: str, **variables: object) -> str:
        common = {"RUN": self.folder, "THREADS": self.threads, **self.ports}
        return render((BENCH / f"atoll/{name}.toml").read_text(), common | variables)

    def node_config(self, role: str) -> str:
        parts = ("node", role, "join") if role in JOINING_ROLES else ("node", role)
        return "".join(self.template(part, NAME=role) for part in parts)

    def manifest(self) -> str:
        parts = [self.template("app", **apps.ENVIRONMENT)]
        for kind, app in self.apps.items():
            parts.append(self.template("service", NAME=kind, COMMAND=json.dumps(app.command("$PORT")),
                                       PROTOCOL=PROTOCOLS[kind], PUBLIC=json.dumps(PROTOCOLS[kind] == "http")))
        parts += [f'[[tcp]]\nlisten = {port}\nto = "{kind}"' for kind, port in self.tcp_ports.items()]
        if called := sorted({scenario.app for scenario in self.scenarios if scenario.listener == "mesh"}):
            parts.append(self.template("caller", CALLS=json.dumps(called)))
        if "web" in self.apps:
            parts.append('[[host]]\nhttps = "optional"')
        if any(scenario.firewall for scenario in self.scenarios):
            parts.append("[[host.firewall]]")
        return "\n".join(parts)

    def redeploy(self) -> None:
        old_pid = self.apps["web"].pid()
        self.apps["web"].revision += 1
        self.platform.deploy(self.manifest())
        wait_until(lambda: not procfs.threads(old_pid), "the old instance to stop")

    def use_certificate(self, name: str) -> None:
        self.platform.cli("domains", "add", DOMAIN, "--app", "bench",
                          "--cert", self.certs / f"{name}.pem", "--key", self.certs / f"{name}.key")

    def endpoint(self, scenario: Scenario) -> Endpoint:
        # A route for a direct response would add work to the other scenarios, so a cache hit stands in for it.
        paths = ("/c/1k",) if scenario.paths == ("/hs",) else scenario.paths
        match scenario.listener:
            case "https":
                return Endpoint(DOMAIN, self.ports["EDGE"], self.certs / "ca.pem", paths)
            case "http":
                return Endpoint(DOMAIN, self.ports["PLAIN"], None, paths)
            case "tcp":
                return Endpoint("localhost", self.tcp_ports[scenario.app], None, paths)
            case "mesh":
                port = find(rf"{scenario.app.upper()}_URL=\S+:(\d+)", (self.folder / "caller.env").read_text())[1]
                return Endpoint("127.0.0.1", int(port), None, paths)

    def hops(self, scenario: Scenario) -> dict[str, list[int]]:
        if scenario.listener == "mesh":
            return {"caller": self.sidecar("caller"), "sidecar": self.sidecar(scenario.app)}
        edge = {"edge": self.platform.nodes["edge"].pids()}
        if scenario.edge_only:
            return edge
        return {**edge, "gateway": self.platform.nodes["gateway"].pids(), "sidecar": self.sidecar(scenario.app)}

    def sidecar(self, service: str) -> list[int]:
        """Each instance writes its id to a file."""
        folder = self.apps[service].folder if service in self.apps else self.folder
        arguments = {"sidecar", "--instance", (folder / "instance").read_text().strip()}
        found = [pid for pid in self.platform.nodes["host"].pids() if arguments <= set(procfs.read(pid, "cmdline").split("\0"))]
        require(len(found) == 1, f"{service} has {len(found)} sidecars")
        return found
