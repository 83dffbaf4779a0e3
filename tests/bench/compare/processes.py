"""Starts and stops processes, and finds ports for them."""

import contextlib
import itertools
import os
import random
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from . import procfs
from .support import BenchmarkError, require, wait_until

# Below the ephemeral range, so that no client's connection takes a port before its listener does.
PORTS = itertools.cycle(random.sample(range(12000, 29000), 5000))


def free_port() -> int:
    for port in itertools.islice(PORTS, 1000):
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port
    raise BenchmarkError("no port is free")


def listens(port: int) -> bool:
    with socket.socket() as client:
        client.settimeout(1)
        return client.connect_ex(("127.0.0.1", port)) == 0


def run(*command: object, timeout_s: float = 60, **options) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(
        [str(word) for word in command], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, errors="replace", timeout=timeout_s, **options)
    require(done.returncode == 0, f"{command[0]} exited with {done.returncode}: {done.stdout[-800:]}")
    return done.stdout


class Process:
    """A process with its descendants. Its output goes to NAME.log."""

    def __init__(self, name: str, command: Sequence[object], folder: Path, env: Mapping[str, str] | None = None,
                 pid_file: Path | None = None):
        self.name, self.pid_file, self.log = name, pid_file, folder / f"{name}.log"
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(
                [str(word) for word in command], env={**os.environ, **(env or {})}, cwd=folder,
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def wait_for_port(self, port: int) -> None:
        wait_until(lambda: self.child.poll() is not None or listens(port), f"{self.name} to listen")
        require(self.child.poll() is None, f"{self.name} exited: {self.log.read_text(errors='replace')[-1500:]}")

    def pids(self) -> list[int]:
        pids = procfs.tree(self.child.pid) if self.child.returncode is None else []
        if self.pid_file and self.pid_file.exists():
            pids += procfs.tree(int(self.pid_file.read_text()))
        return sorted(set(pids))

    def stop(self) -> None:
        # Descendants can be in other process groups. Unlike a pid, a pidfd never comes to mean another process.
        handles = []
        for pid in self.pids():
            with contextlib.suppress(ProcessLookupError):
                handles.append(os.pidfd_open(pid))
        self.child.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.child.wait(2)
        for handle in handles:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(handle, signal.SIGKILL)
            os.close(handle)
        self.child.wait()
