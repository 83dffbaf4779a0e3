"""Starts Atoll, node by node or with `atoll dev`, and runs its CLI."""

import abc
import contextlib
import json
import os
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from .network import inside
from .processes import Process, attempt, checked, until


class Platform(abc.ABC):
    """A platform with its files in `folder`. The CLI runs in control's network namespace, in the folder `app`."""

    def __init__(self, program: Path, folder: Path, namespace: str | None = None) -> None:
        self.program, self.folder, self.namespace = program, folder, namespace
        self.app = folder / "app"
        self.app.mkdir(parents=True, exist_ok=True)

    @abc.abstractmethod
    def environment(self) -> dict[str, str]:
        """The variables that point the CLI at this platform."""

    def command(self, *arguments: object) -> list[str]:
        return inside(self.namespace, self.program, *arguments)

    def try_cli(self, *arguments: object, stdin: str = "", cwd: Path | None = None) -> subprocess.CompletedProcess[str]:
        # The user's own contexts must not apply.
        env = {"XDG_CONFIG_HOME": str(self.folder / "cli"), **self.environment()}
        return attempt(*self.command(*arguments), stdin=stdin, env=env, cwd=cwd or self.app)

    def cli(self, *arguments: object, stdin: str = "", cwd: Path | None = None) -> str:
        return checked(self.try_cli(*arguments, stdin=stdin, cwd=cwd))

    def query(self, *arguments: object) -> Any:
        return json.loads(self.cli(*arguments, "-o", "json"))

    def deploy(self, manifest: str) -> None:
        (self.app / "atoll.toml").write_text(manifest)
        self.cli("deploy")


class NodePlatform(Platform):
    """Nodes that the suite configures itself, each in NAME.toml. `control_data` is control's `data_dir`."""

    def __init__(self, program: Path, folder: Path, control_data: Path, namespace: str | None = None,
                 api: str = "http://127.0.0.1:7400", logs: Path | None = None) -> None:
        super().__init__(program, folder, namespace)
        self.api, self.logs = api, logs or folder
        self.token_file, self.ca = control_data / "admin-token", control_data / "public-ca.pem"
        self.api_ca = control_data / "identity/roots.pem"
        self.nodes: dict[str, Process] = {}

    def environment(self) -> dict[str, str]:
        trust = {"ATOLL_CA": str(self.api_ca)} if self.api.startswith("https:") else {}
        return {"ATOLL_API": self.api, "ATOLL_TOKEN": self.token_file.read_text().strip(), **trust}

    def start_node(self, name: str, config: str | None = None, namespace: str | None = None,
                   env: Mapping[str, str] | None = None) -> Process:
        """Without `config`, the node starts with the one that it had before."""
        file = self.folder / f"{name}.toml"
        if config is not None:
            file.write_text(config)
        self.nodes[name] = Process(name, inside(namespace, self.program, "node", "--config", file), self.logs, env)
        return self.nodes[name]

    def start_control(self, name: str, config: str, env: Mapping[str, str] | None = None, seconds: float = 60) -> Process:
        node = self.start_node(name, config, self.namespace, env)
        node.wait_until("control answers", lambda: self.token_file.exists() and not self.try_cli("nodes").returncode,
                        seconds)
        return node

    def create_join_token(self, node: str, role: str, region: str) -> Path:
        """Writes NODE.token, for the region's first site."""
        file = self.folder / f"{node}.token"
        file.touch(0o600)
        options = ["--role", role, "--site", f"{region}1", "--region", region, "--node", node]
        file.write_text(self.query("tokens", "create", *options)["token"])
        return file

    def wait_for_nodes(self, seconds: float = 60) -> None:
        until("all nodes are alive", lambda: sum(node["alive"] for node in self.query("nodes")) == len(self.nodes),
              seconds, seen=lambda: self.cli("nodes"))

    def stop(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Process.stop, self.nodes.values()))


class DevPlatform(Platform):
    """`atoll dev`, by default with one region and free ports."""

    def __init__(self, program: Path, folder: Path, *options: object, namespace: str | None = None) -> None:
        super().__init__(program, folder, namespace)
        self.data = folder / "data"
        defaults = {"--regions": "fra", "--https-port": "0", "--http-port": "0"}
        unset = [f"{option}={value}" for option, value in defaults.items() if option not in options]
        command = self.command("dev", "--no-context", "--data", self.data, *unset, *options)
        self.process = Process("dev", command, folder, {"HOME": str(folder)})

    def wait_until_ready(self) -> None:
        self.process.wait_for_line("ready", 180)

    def state(self) -> dict[str, Any]:
        return json.loads((self.data / "dev.json").read_text())

    def environment(self) -> dict[str, str]:
        state = self.state()
        trust = {"ATOLL_CA": state["api_ca"]} if "api_ca" in state else {}
        return {"ATOLL_API": state["api"], "ATOLL_TOKEN": state["token"], **trust}

    def edge_address(self) -> tuple[str, int]:
        """The first edge's HTTPS listener."""
        address, port = self.state()["edges"][0]["https"].rsplit(":", 1)
        return address, int(port)

    def node(self, name: str) -> dict[str, Any]:
        return next(node for node in self.state()["nodes"] if node["name"] == name)

    def restart_node(self, name: str, number: int = signal.SIGTERM) -> None:
        """Signals a node, and waits until `atoll dev` has started its successor."""
        old_pid = self.node(name)["pid"]
        os.kill(old_pid, number)
        until(f"{name} is started again", lambda: self.node(name)["pid"] not in (old_pid, 0, None), 180, 0.1)

    def disable_access_log(self, edge: str) -> None:
        config = self.data / f"nodes/{edge}.toml"
        config.write_text(re.sub(r"(?m)^access_log = .*$", "", config.read_text()))
        self.restart_node(edge, signal.SIGKILL)
        curl = inside(self.namespace, "curl", "-sf")
        until(f"{edge} is ready", lambda: not attempt(*curl, f"{self.node(edge)['admin']}/readyz").returncode)

    def stop(self) -> None:
        self.process.stop(grace_s=60)


@contextlib.contextmanager
def dev_platform(program: Path, manifest: str | None = None, *options: object) -> Iterator[DevPlatform]:
    """Runs `atoll dev` with these options in a temporary folder, and deploys the manifest."""
    # Paths of Unix sockets must be short.
    with tempfile.TemporaryDirectory(prefix="atoll-suite-", dir="/tmp") as folder:
        platform = DevPlatform(program, Path(folder), *options)
        try:
            platform.wait_until_ready()
            if manifest:
                platform.deploy(manifest)
            yield platform
        finally:
            platform.stop()
