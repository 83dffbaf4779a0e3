"""Network namespaces, shaped links between them, and isolation of a whole suite. All of it needs root."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from . import procfs
from .processes import Process, attempt, run, until
from .suite import ROOT

# A namespace, the name of a new device in it, and the device's address with its prefix length.
LinkEnd = tuple[str, str, str]


def inside(namespace: str | None, *command: object) -> list[str]:
    return [*(["ip", "netns", "exec", namespace] if namespace else []), *map(str, command)]


def ip(arguments: str) -> str:
    return run("ip", *arguments.split())


def packaged_sysctls() -> list[str]:
    """The package's settings that each network namespace has for itself."""
    lines = (ROOT / "infra/systemd/atoll.sysctl.conf").read_text().splitlines()
    return [line.replace(" = ", "=") for line in lines if line.startswith("net.ipv4.")]


def add_namespace(name: str, *sysctls: str) -> None:
    ip(f"netns add {name}")
    ip(f"-n {name} link set lo up")
    if sysctls:
        run(*inside(name, "sysctl", "-qew", *sysctls))


def remove_namespaces(*names: str) -> None:
    """Also ends what runs in them, and its descendants: instances have their own networks, and outlive their nodes."""

    def kill_all() -> bool:
        pids = [int(pid) for name in names for pid in attempt("ip", "netns", "pids", name).stdout.split()]
        for pid in {descendant for member in pids for descendant in procfs.tree(member)}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not pids

    until(f"nothing runs in {', '.join(names)}", kill_all, 30, 0.1)
    for name in names:
        attempt("ip", "netns", "del", name)


@contextlib.contextmanager
def namespace(name: str, *sysctls: str) -> Iterator[str]:
    add_namespace(name, *sysctls)
    try:
        yield name
    finally:
        remove_namespaces(name)


def start_link(name: str, folder: Path, one: LinkEnd, other: LinkEnd, delay_ms: float, jitter_ms: float = 0,
               loss_percent: float = 0, mbit_per_second: float = 0) -> Process:
    """Joins two namespaces for as long as the process runs. The delay is that of one way; a rate of 0 is unlimited."""
    shape = [delay_ms, jitter_ms, loss_percent, mbit_per_second]
    process = Process(name, inside(one[0], sys.executable, ROOT / "infra/lab/link.py", *one, *other, *shape), folder)
    process.wait_for_line("up")
    return process


def isolated(*command: object) -> list[str]:
    """Gives a command its own network, processes and /run. They end with the caller, however that ends."""
    # The shell is their init, and reaps orphans.
    init = 'mount -t tmpfs -o mode=755 lab /run && ip link set lo up && "$@"; exit $?'
    unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    return ["setpriv", "--pdeathsig", "KILL", *unshare, "sh", "-c", init, "init", *map(str, command)]


def isolate(pass_fds: Sequence[int] = ()) -> Path:
    """Runs this script again under `isolated`. There it returns an empty folder, which is removed in the end."""
    if folder := os.environ.get("ATOLL_LAB_FOLDER"):
        return Path(folder)
    # Paths of Unix sockets must be short.
    with tempfile.TemporaryDirectory(prefix="atl-", dir="/tmp", ignore_cleanup_errors=True) as folder:
        command = isolated(sys.executable, *sys.orig_argv[1:])
        sys.exit(subprocess.call(command, env={**os.environ, "ATOLL_LAB_FOLDER": folder}, pass_fds=pass_fds))
