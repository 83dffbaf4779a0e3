"""Runs commands, starts and stops servers, and waits for conditions. Each `env` is added to this process's own."""

import contextlib
import itertools
import os
import random
import shlex
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

from . import procfs

T = TypeVar("T")
# Below the ephemeral range, so that no client's connection takes a port before its listener does.
PORTS = itertools.cycle(random.sample(range(12000, 29000), 5000))


class Failure(AssertionError):
    """A command has failed, or a state is not the expected one."""


def until(what: str, probe: Callable[[], T | None], seconds: float = 120, interval_s: float = 0.2,
          seen: Callable[[], object] = str) -> T:
    """Returns the probe's first true value. `seen` describes the state if there is none in time."""
    deadline = time.monotonic() + seconds
    while not (value := probe()):
        if time.monotonic() > deadline:
            raise Failure(f"not within {seconds:g} s: {what}\n{seen()}".strip())
        time.sleep(interval_s)
    return value


def attempt(*command: object, stdin: str = "", env: Mapping[str, str] | None = None, cwd: Path | str | None = None,
            timeout_s: float = 900, merge_stderr: bool = False) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail, and captures its output."""
    return subprocess.run(
        [str(word) for word in command], input=stdin, env={**os.environ, **(env or {})}, cwd=cwd, timeout=timeout_s,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT if merge_stderr else subprocess.PIPE, text=True,
        errors="replace", check=False)


def checked(result: subprocess.CompletedProcess[str]) -> str:
    """Returns the output of a command that must have succeeded."""
    if result.returncode:
        output = result.stdout[-3000:] + (result.stderr or "")[-3000:]
        raise Failure(f"{shlex.join(result.args)} exited with {result.returncode}\n{output}")
    return result.stdout


def run(*command: object, **options: Any) -> str:
    """Returns the output of a command that must succeed. The options are those of `attempt`."""
    return checked(attempt(*command, **options))


def free_port() -> int:
    for port in itertools.islice(PORTS, 1000):
        with contextlib.suppress(OSError), socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            return port
    raise Failure("no port is free")


def listens(port: int) -> bool:
    with socket.socket() as client:
        client.settimeout(1)
        return client.connect_ex(("127.0.0.1", port)) == 0


class Process(subprocess.Popen[bytes]):
    """A server that runs in `folder`, and appends its output to NAME.log there. `with` stops it and its descendants.

    `pid_file` names a descendant that detaches itself.
    """

    def __init__(self, name: str, command: Sequence[object], folder: Path, env: Mapping[str, str] | None = None,
                 pid_file: Path | None = None) -> None:
        self.name, self.pid_file, self.log = name, pid_file, folder / f"{name}.log"
        with self.log.open("ab") as log:
            self.log_offset = log.tell()
            super().__init__([str(word) for word in command], env={**os.environ, **(env or {})}, cwd=folder,
                             stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    def __exit__(self, *_exception: object) -> None:
        self.stop()

    def output(self) -> str:
        return self.log.read_bytes()[self.log_offset:].decode(errors="replace")

    def wait_until(self, what: str, probe: Callable[[], object], seconds: float = 120, interval_s: float = 0.1) -> None:
        """Like `until`, but fails at once if the process exits."""
        until(what, lambda: self.poll() is not None or probe(), seconds, interval_s, lambda: self.output()[-2000:])
        if self.poll() is not None:
            raise Failure(f"{self.name} exited with {self.returncode}\n{self.output()[-2000:]}")

    def wait_for_port(self, port: int) -> None:
        self.wait_until(f"{self.name} listens", lambda: listens(port), 30, 0.02)

    def wait_for_line(self, line: str, seconds: float = 120) -> None:
        self.wait_until(f"{self.name} prints `{line}`", lambda: line in self.output().splitlines(), seconds)

    def pids(self) -> list[int]:
        pids = procfs.tree(self.pid) if self.returncode is None else []
        if self.pid_file and self.pid_file.exists():
            pids += procfs.tree(int(self.pid_file.read_text()))
        return sorted(set(pids))

    def stop(self, grace_s: float = 2) -> None:
        # Descendants can be in other process groups. Unlike a pid, a pidfd never comes to mean another process.
        handles = []
        for pid in self.pids():
            with contextlib.suppress(ProcessLookupError):
                handles.append(os.pidfd_open(pid))
        self.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(grace_s)
        for handle in handles:
            with contextlib.suppress(ProcessLookupError):
                signal.pidfd_send_signal(handle, signal.SIGKILL)
            os.close(handle)
        self.wait()


class PidFile:
    """Names a process for later commands. Its start time tells it from another one that gets the same pid."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def write(self, process: Process) -> None:
        self.path.write_text(f"{process.pid} {procfs.start_time(process.pid)}")

    def pid(self) -> int | None:
        """None if the process does not run."""
        pid, _, start_time = (self.path.read_text() if self.path.exists() else "").partition(" ")
        return int(pid) if pid and procfs.start_time(int(pid)) == start_time else None

    def signal(self, number: int) -> bool:
        """Returns whether the process was running."""
        if pid := self.pid():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        return pid is not None
