"""Atoll as a target: a platform of four nodes, to which the CLI deploys the apps."""

import json
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import apps, procfs
from .model import Deployment, Endpoint, Scenario, Target
from .processes import Process, free_port, listens, run
from .support import BENCH, find, render, require, wait_until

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
        return Platform(self.program, root, threads)


class Platform(Deployment):
    def __init__(self, program: Path, root: Path, threads: int):
        super().__init__(root, threads)
        self.program = program
        self.ports = {name: free_port() for name in ("EDGE", "PLAIN", "GW", "API", "PLANE", "SEED")}
        self.tcp_ports: dict[str, int] = {}
        self.nodes: dict[str, Process] = {}
        self.cleanup.callback(self.stop_nodes)

    def start(self, scenarios: list[Scenario]) -> None:
        self.scenarios = scenarios
        self.apps = {scenario.app: apps.App(scenario.app, self.folder, self.content) for scenario in scenarios}
        self.tcp_ports = {kind: free_port() for kind in self.apps if PROTOCOLS[kind] == "tcp"}
        for name in ("tokens", "cli", "app"):
            (self.folder / name).mkdir(mode=0o700)
        self.start_node("control").wait_for_port(self.ports["API"])
        wait_until((self.folder / "control/admin-token").exists, "control's API token")
        for role in JOINING_ROLES:
            self.create_join_token(role)
            self.start_node(role)
        wait_until(self.all_joined, "the nodes to join")
        self.deploy()
        if any(PROTOCOLS[kind] == "http" for kind in self.apps):
            self.use_certificate("server")
        wait_until(lambda: all(map(listens, self.tcp_ports.values())), "the edge's TCP ports")

    def stop_nodes(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Process.stop, self.nodes.values()))

    def cli(self, *arguments: object) -> str:
        env = {**os.environ, "XDG_CONFIG_HOME": str(self.folder / "cli"),
               "ATOLL_API": f"http://127.0.0.1:{self.ports['API']}",
               "ATOLL_TOKEN": (self.folder / "control/admin-token").read_text().strip()}
        return run(self.program, *arguments, env=env, cwd=self.folder / "app")

    def template(self, name: str, **variables: object) -> str:
        common = {"RUN": self.folder, "THREADS": self.threads, **self.ports}
        return render((BENCH / f"atoll/{name}.toml").read_text(), common | variables)

    def create_join_token(self, role: str) -> None:
        output = self.cli("tokens", "create", "--role", role, "--site", "fra1", "--region", "fra",
                          "--node", f"fra1-{role}", "--ttl", "10m")
        file = self.folder / "tokens" / role
        file.touch(0o600)
        file.write_text(find(r"atl1\.\S+", output)[0])

    def start_node(self, role: str) -> Process:
        parts = ("node", role, "join") if role in JOINING_ROLES else ("node", role)
        file = self.folder / f"{role}.toml"
        file.write_text("".join(self.template(part, NAME=role) for part in parts))
        self.nodes[role] = Process(role, [self.program, "node", "--config", file], self.folder)
        return self.nodes[role]

    def all_joined(self) -> bool:
        listed = self.cli("nodes")
        return all(f"fra1-{role}" in listed for role in JOINING_ROLES)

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

    def deploy(self) -> None:
        (self.folder / "app/atoll.toml").write_text(self.manifest())
        self.cli("deploy")

    def redeploy(self) -> None:
        old_pid = self.apps["web"].pid()
        self.apps["web"].revision += 1
        self.deploy()
        wait_until(lambda: not procfs.threads(old_pid), "the old instance to stop")

    def use_certificate(self, name: str) -> None:
        self.cli("domains", "add", DOMAIN, "--app", "bench",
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
        edge = {"edge": self.nodes["edge"].pids()}
        if scenario.edge_only:
            return edge
        return {**edge, "gateway": self.nodes["gateway"].pids(), "sidecar": self.sidecar(scenario.app)}

    def sidecar(self, service: str) -> list[int]:
        """Each instance writes its id to a file."""
        folder = self.apps[service].folder if service in self.apps else self.folder
        arguments = {"sidecar", "--instance", (folder / "instance").read_text().strip()}
        found = [pid for pid in self.nodes["host"].pids() if arguments <= set(procfs.read(pid, "cmdline").split("\0"))]
        require(len(found) == 1, f"{service} has {len(found)} sidecars")
        return found
