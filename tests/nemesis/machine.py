"""One machine: a network namespace with a node, the baseline's HAProxy, and optionally its own disk and clock."""

import contextlib
import os
import shlex
import signal
from pathlib import Path

from baseline import APP_PORT, haproxy_config
from disks import Disk
from lab import procfs
from lab.network import add_namespace, inside, ip
from lab.processes import Process
from layout import ADDRESSES, HOSTS


class Machine:
    process: Process

    def __init__(self, name, atoll, folder, has_disk_and_clock):
        self.name, self.atoll, self.folder = name, atoll, folder
        self.disk, self.clock_file, self.node_environment = None, folder / f"{name}.clock", []
        if has_disk_and_clock:
            self.disk = Disk(folder / name)
            self.step_clock("+0")
            self.node_environment = faketime_environment(self.clock_file)
        (folder / f"{name}.cfg").write_text(haproxy_config(name))
        self.connect()

    def connect(self):
        name, address = self.name, ADDRESSES[self.name]
        router = address[:-1] + "1"
        add_namespace(name)
        ip(f"link add {name} up type veth peer name eth0 netns {name}")
        ip(f"address add {router}/24 dev {name}")
        for command in f"address add {address}/24 dev eth0", "link set eth0 up", f"route add default via {router}":
            ip(f"-n {name} {command}")

    def power_on(self):
        """Runs the node as its unit does. Its processes and the baseline's share the machine's fate."""
        # libfaketime and PostgreSQL name shared memory by numbers that are unique only within a machine.
        mounts = ["mount -n -t tmpfs shm /dev/shm", *([self.disk.mount_command()] if self.disk else [])]
        node = [
            "env",
            *self.node_environment,
            str(self.atoll),
            "node",
            "--hot-restart",
            "--config",
            f"{self.name}.toml",
        ]
        app = f"PORT={APP_PORT} python3 app/app.py web . &" * (self.name in HOSTS)
        script = f"{' && '.join(mounts)} || exit; {app} haproxy -db -f {self.name}.cfg & {shlex.join(node)}; wait"
        command = inside(self.name, "unshare", "--pid", "--ipc", "--kill-child", "--mount-proc", "bash", "-c", script)
        self.process = Process(self.name, command, self.folder)

    def power_off(self):
        with self.disk.losing_power(self.process.pid) if self.disk else contextlib.nullcontext():
            self.signal(signal.SIGKILL)

    def signal(self, number):
        for pid in procfs.tree(self.process.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def step_clock(self, offset):
        """Sets the offset of the node's wall clock from the true time. The node sees it within a second."""
        draft = self.clock_file.with_suffix(".draft")
        draft.write_text(offset)
        draft.replace(self.clock_file)

    def data_file(self, name):
        return Path(f"/proc/{self.process.pid}/root{self.folder / self.name / name}")


def faketime_environment(clock_file):
    """The node passes none of this on, so instances keep the true time for their ledgers."""
    library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
    return [
        f"LD_PRELOAD={library}",
        f"FAKETIME_TIMESTAMP_FILE={clock_file}",
        "FAKETIME_CACHE_DURATION=1",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
        "DONT_FAKE_MONOTONIC=1",
        "NO_FAKE_STAT=1",
    ]
