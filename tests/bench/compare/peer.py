"""A target that a target.json describes."""

import dataclasses
import json
import os
import re
import resource
import shutil
import signal
from pathlib import Path

from lab.processes import Process, free_port

from . import apps, checks
from .model import Deployment, Endpoint, Scenario, Target
from .support import BENCH, find, render, run, wait_until


class Peer(Target):
    def __init__(self, source: str, limited: bool = False):
        """The source is a target.json, a folder with one, or a command that prints one."""
        path = os.path.join(source, "target.json") if os.path.isdir(source) else source
        if path.endswith(".json") and os.path.isfile(path):
            self.spec, self.base = json.loads(Path(path).read_text()), Path(path).resolve().parent
        else:
            self.spec, self.base = json.loads(run("sh", "-c", f"({source}) 2>/dev/null", timeout_s=600)), Path.cwd()
        self.name, self.limited = self.spec["name"], limited
        self.title = self.spec.get("title", self.name)
        self.programs = {name: find_program(spec) for name, spec in self.spec.get("bins", {}).items()}
        self.missing = [name for name, program in self.programs.items() if not program]

    def version(self) -> str:
        commands = self.spec.get("version_cmds", [])
        outputs = [run(*(render(word, self.programs) for word in command)) for command in commands]
        pattern = self.spec.get("version_re", r"\d+\.\d+(\.\d+)?")
        return " and ".join(find(pattern, output)[0] for output in outputs) or self.spec.get("version", "?")

    def entry_name(self, scenario: Scenario) -> str | None:
        return next((name for name in (scenario.name, scenario.like) if name in self.spec["scenarios"]), None)

    def setup(self, scenario: Scenario) -> str | None:
        name = self.entry_name(scenario)
        return name and f"{name} {scenario.app}"

    def deployment(self, root: Path, threads: int) -> Deployment:
        return PeerDeployment(self, root, threads)


def find_program(spec: dict) -> str | None:
    given = os.environ.get(spec.get("env", ""))
    paths = map(shutil.which, [given] if given else spec["names"])
    return next((os.path.abspath(path) for path in paths if path), None)


def read_template(file: Path) -> str:
    return re.sub(r"@include (\S+)@\n", lambda found: read_template(file.parent / found[1]), file.read_text())


class PeerDeployment(Deployment):
    def __init__(self, peer: Peer, root: Path, threads: int):
        super().__init__(root, threads)
        self.peer = peer
        self.processes: dict[str, Process] = {}
        files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self.variables: dict[str, object] = {
            **peer.programs, "RUN": self.folder, "CERTS": self.certs, "SERVER_CERT": self.certs / "server",
            "THREADS": threads, "BENCH": BENCH, "BASE": peer.base, "NOFILE": files_max,
            "MAXCONN": min(30000, (files_max - 1000) // 2), "TEXT_1K": "x" * 1024,
        }

    def expand(self, template: object) -> str:
        return render(str(template), self.variables)

    def start(self, scenarios: list[Scenario]) -> None:
        self.entry = self.peer.spec["scenarios"][self.peer.entry_name(scenarios[0])]
        self.variables |= {name: free_port() for name in self.entry.get("ports", [])}
        self.start_app(apps.App(scenarios[0].app, self.folder, self.content))
        for hop in self.entry["hops"]:
            self.start_hop(hop)
        for command in self.entry.get("after", []):
            run(*map(self.expand, command), cwd=self.folder)
        for listener in self.entry.get("mtls", []):
            self.check_mtls(listener)

    def start_app(self, app: apps.App) -> None:
        port = free_port()
        self.apps[app.kind] = app
        self.app_process = self.spawn("app", app.command(port), env=apps.ENVIRONMENT)
        self.app_process.wait_for_port(port)
        self.variables |= {"UPSTREAM": f"127.0.0.1:{port}", "UPSTREAM_PORT": port}

    def configure(self, hop: dict) -> dict[str, object]:
        """Writes a hop's configuration, and returns its variables."""
        own = {"HOP": hop["name"], **self.peer.spec.get("vars", {}), **hop.get("vars", {})}
        variables = self.variables | {name: self.expand(value) for name, value in own.items()}
        if "conf" in hop:
            variables["CONF"] = file = self.folder / f"{hop['name']}-{Path(hop['conf']).name}"
            file.write_text(render(read_template(self.peer.base / hop["conf"]), variables))
        return variables

    def start_hop(self, hop: dict) -> None:
        hop = {**self.peer.spec.get("hop_defaults", {}), **hop}
        variables = self.configure(hop)
        process = self.processes[hop["name"]] = self.spawn(
            hop["name"], [render(word, variables) for word in hop["cmd"]],
            env={name: render(value, variables) for name, value in hop.get("env", {}).items()},
            pid_file=Path(render(hop["pid_file"], variables)) if "pid_file" in hop else None)
        if "ready" in hop:
            process.wait_for_port(int(render(hop["ready"], variables).rpartition(":")[2]))

    def check_mtls(self, listener: dict) -> None:
        defaults = {"host": "localhost", "alpn": "h2", "ca": "@CERTS@/ca.pem", "cert": "@CERTS@/mesh.pem",
                    "key": "@CERTS@/mesh.key"}
        spec = {name: self.expand(value) for name, value in (defaults | listener).items()}
        endpoint = Endpoint(spec["host"], int(spec["port"]), Path(spec["ca"]), ("/1k",))
        checks.check_mtls(endpoint, spec["alpn"], spec["cert"], spec["key"])

    def endpoint(self, scenario: Scenario) -> Endpoint:
        ca = Path(self.expand(self.entry.get("ca", "@CERTS@/ca.pem"))) if scenario.listener == "https" else None
        path = self.entry.get("paths", {}).get(scenario.name)
        port = int(self.expand(self.entry["port"]))
        return Endpoint(self.entry.get("host", "localhost"), port, ca, (path,) if path else scenario.paths)

    def hops(self, scenario: Scenario) -> dict[str, list[int]]:
        names = [hop["name"] for hop in reversed(self.entry["hops"]) if hop.get("charge", True)]
        if scenario.edge_only:
            names = self.entry.get("edge_hops", names[:1])
        return {name: self.processes[name].pids() for name in names}

    def reload(self, hop: dict) -> None:
        """Returns when the old worker has finished its requests."""
        process = self.processes[hop["name"]]
        workers = set(process.pids()) - {process.pid}
        self.configure(hop)
        process.send_signal(signal.Signals[self.entry["reload_signal"]])
        wait_until(lambda: workers.isdisjoint(process.pids()), f"the {hop['name']} to reload")

    def redeploy(self) -> None:
        app, old_process = self.apps["web"], self.app_process
        self.start_app(dataclasses.replace(app, revision=app.revision + 1))
        self.reload(self.entry["hops"][0])
        old_process.stop()

    def use_certificate(self, name: str) -> None:
        self.variables["SERVER_CERT"] = self.certs / name
        self.reload(self.entry["hops"][-1])
