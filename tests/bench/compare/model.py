"""The types that scenarios, targets and loads share."""

import abc
import argparse
import contextlib
import shutil
import ssl
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from lab.processes import Process

from .apps import App
from .meter import Meter


@dataclass(frozen=True)
class Scenario:
    name: str
    load: Callable[["Trial"], dict]
    # The peers that run it unless --peers says otherwise.
    peers: tuple[str, ...]
    # The scenario whose entry a target.json uses if it has none for this one.
    like: str = ""
    app: str = "web"
    listener: Literal["https", "http", "tcp", "mesh"] = "https"
    paths: tuple[str, ...] = ("/1k",)
    fields: dict[str, str] = field(default_factory=dict)
    connections: int = 20
    streams: int = 10
    http1: bool = False
    # Whether all requests must reach the app, or none. With None, the load has its own check.
    reaches_app: bool | None = None
    edge_only: bool = False
    # Scenarios of one group share a started target. Memory is measured by the first of a group.
    group: str = "shared"
    firewall: bool = False
    open_loop: bool = False
    # The scenario that this one repeats with twice the workers.
    doubles: str = ""


@dataclass(frozen=True)
class Endpoint:
    """A port on 127.0.0.1."""

    host: str
    port: int
    # None: no TLS.
    ca: Path | None
    paths: tuple[str, ...]

    def urls(self) -> list[str]:
        return [f"{'https' if self.ca else 'http'}://{self.host}:{self.port}{path}" for path in self.paths]

    def tls(self, alpn: str) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.ca)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.set_alpn_protocols([alpn])
        return context


class Deployment(abc.ABC):
    """A target's processes and apps, for some scenarios."""

    def __init__(self, root: Path, threads: int):
        self.certs, self.content, self.threads = root / "certs", root / "content", threads
        self.folder = Path(tempfile.mkdtemp(prefix="", dir=root))
        self.apps: dict[str, App] = {}
        self.cleanup = contextlib.ExitStack()
        self.cleanup.callback(shutil.rmtree, self.folder, ignore_errors=True)

    def spawn(self, name: str, command: list, **options) -> Process:
        process = Process(name, command, self.folder, **options)
        self.cleanup.callback(process.stop)
        return process

    def stop(self) -> None:
        self.cleanup.close()

    def log_tails(self) -> str:
        logs = sorted(self.folder.glob("*.log"))
        return "\n".join(f"--- {log.name}\n{log.read_text(errors='replace')[-600:]}" for log in logs)

    @abc.abstractmethod
    def start(self, scenarios: list[Scenario]) -> None: ...

    @abc.abstractmethod
    def endpoint(self, scenario: Scenario) -> Endpoint: ...

    @abc.abstractmethod
    def hops(self, scenario: Scenario) -> dict[str, list[int]]:
        """The processes that are charged, by hop."""

    @abc.abstractmethod
    def redeploy(self) -> None:
        """Replaces the web app with its next revision."""

    @abc.abstractmethod
    def use_certificate(self, name: str) -> None: ...


class Target(abc.ABC):
    """A proxy, or one build of it."""

    name: str
    title: str
    # Whether it runs only the scenarios that list it as a peer.
    limited = False

    @abc.abstractmethod
    def version(self) -> str: ...

    @abc.abstractmethod
    def setup(self, scenario: Scenario) -> str | None:
        """Names the configuration that a scenario needs. None if the target can't run it."""

    @abc.abstractmethod
    def deployment(self, root: Path, threads: int) -> Deployment: ...


@dataclass
class Trial:
    """One scenario against one target, once."""

    scenario: Scenario
    deployment: Deployment
    endpoint: Endpoint
    meter: Meter
    options: argparse.Namespace
