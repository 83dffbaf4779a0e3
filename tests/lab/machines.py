"""A minimal Debian machine: a container whose root is ext4 on a loop device of its own.

Only the container has the disk mounted, so the mount and the loop device end with its processes.
"""

import contextlib
import fcntl
import os
import resource
import shutil
import signal
import struct
import subprocess
from collections.abc import Mapping
from pathlib import Path

from . import debian, procfs
from .processes import Failure, PidFile, Process, attempt, run, until

NEEDS = ("namespaces", "loop", "nspawn", "ext4", "dpkg")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin"
CGROUPS = [d for d in ("/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified") if os.path.isdir(d)] or ["/sys/fs/cgroup"]
# On a host with version 1, the trees that a machine with `has_controllers` gets its part of.
CONTROLLERS = sorted({os.path.realpath(d) for c in ("cpu", "cpuacct", "memory", "pids") if os.path.isdir(d := f"/sys/fs/cgroup/{c}")})
# The image is sparse.
DISK_SIZE = "16G"
EXT4_IOC_SHUTDOWN, EXT4_GOING_FLAGS_NOLOGFLUSH = 0x8004587D, 2
# They would change the shared kernel, wait for a terminal, or run apt at a random time.
MASKED_UNITS = "systemd-binfmt.service systemd-modules-load.service getty.target console-getty.service timers.target"


class Machine:
    """All of its state is in `folder`, so any process can control it. `name` must be unique on this host."""

    def __init__(self, name: str, folder: Path) -> None:
        self.name, self.folder = name, folder
        self.disk, self.nspawn = folder / "disk", PidFile(folder / "nspawn.pid")
        # Symbolic links: to the root that the disk was made from, and to the machine's files while it is on.
        self.base, self.root = folder / "base", folder / "root"

    def create(self, base: Path, files: Mapping[str, str] | None = None) -> None:
        """Makes the disk from a root of `debian.root` and further files."""
        (self.folder / "mount").mkdir(parents=True)
        self.base.symlink_to(base)
        identity = {"etc/machine-id": os.urandom(16).hex() + "\n", "etc/hostname": f"{self.folder.name}\n"}
        offline = {"etc/hosts": "127.0.0.1 localhost\n", "etc/resolv.conf": "", "etc/apt/sources.list": ""}
        for name, text in {**identity, **offline, **(files or {})}.items():
            path = self.folder / "files" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o600 if name.startswith("root/") else 0o644)
        run("mkfs.ext4", "-q", "-m0", "-E", "lazy_journal_init", "-d", base, self.disk, DISK_SIZE)
        script = f"cp -rT files mount; for unit in {MASKED_UNITS}; do ln -sf /dev/null mount/etc/systemd/system/$unit; done"
        run(*self.with_disk(script), cwd=self.folder)
        self.wait_for_release()

    def with_disk(self, script: str, *arguments: str) -> list[str]:
        script = f"mount -n -o loop,noinit_itable disk mount; {script}"
        return ["unshare", "--mount", "sh", "-ec", script, "sh", *arguments]

    def wait_for_release(self) -> None:
        until(f"the disk of {self.name} is released", lambda: not run("losetup", "--associated", self.disk), 60, 0.1)

    def has_systemd(self) -> bool:
        return (self.base / "usr/lib/systemd/systemd").exists()

    def power_on(self, *options: str, has_controllers: bool = False) -> Process:
        """The options are those of systemd-nspawn, and must give the machine a network of its own.

        With `has_controllers`, it has the cgroup version of this host. Under version 1 it must remount them to write there.
        """
        if self.nspawn.pid():
            raise Failure(f"{self.name} is already on")
        controllers = CONTROLLERS * has_controllers
        cgroups = "".join(f"mkdir -p {c}/{self.name}; echo $$ >{c}/{self.name}/cgroup.procs; " for c in CGROUPS + controllers)
        # nspawn keeps its state there, and would leave it behind if it were killed.
        state = "mkdir -p /run/systemd/nspawn; mount -n -t tmpfs tmpfs /run/systemd/nspawn; "
        nspawn = f"""env SYSTEMD_NSPAWN_UNIFIED_HIERARCHY={0 if controllers else 1}
            systemd-nspawn --quiet --register=no --keep-unit --resolv-conf=off --timezone=off --link-journal=no
            --console=pipe --machine={self.name} --directory=mount --capability=CAP_NET_ADMIN --system-call-filter=bpf
            --rlimit=RLIMIT_NOFILE=1024:{resource.getrlimit(resource.RLIMIT_NOFILE)[1]}""".split()
        nspawn += [f"--bind-ro={debian.repositories(self.base.resolve())}:/mirror", *options]
        nspawn += ["--boot", "systemd.unit=multi-user.target"] if self.has_systemd() else ["--as-pid2", "sleep", "inf"]
        process = Process("console", self.with_disk(f'{cgroups}{state}exec "$@"', *nspawn), self.folder)
        self.nspawn.write(process)
        return process

    def wait_for_boot(self, console: Process) -> None:
        probe = "systemctl is-active -q ssh" if self.has_systemd() else "true"
        console.wait_until(f"{self.name} boots", lambda: self.attempt(probe).returncode == 0, 90, 0.25)
        self.root.unlink(missing_ok=True)
        self.root.symlink_to(f"/proc/{self.init_pid()}/root")

    def init_pid(self) -> int | None:
        parent = self.nspawn.pid()
        children = map(int, procfs.read(parent, f"task/{parent}/children").split() if parent else [])
        return next((pid for pid in children if procfs.read(pid, "comm") in ("systemd\n", "(sd-stubinit)\n")), None)

    def command(self, script: str) -> list[str]:
        if not (pid := self.init_pid()):
            return ["sh", "-c", f"echo {self.name} is off; exit 255"]
        return ["nsenter", "-t", str(pid), "-a", "-r", "-w", "env", "-i", "HOME=/root", f"PATH={PATH}", "bash", "-c", script]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        return attempt(*self.command(script))

    def run(self, script: str) -> str:
        return run(*self.command(script))

    def offer(self, *packages: str) -> None:
        """Lets the machine's apt-get find these packages after its next `update`."""
        name = debian.repository(self.base.resolve(), packages).name
        file = f"/etc/apt/sources.list.d/{name.replace('+', '_')}.list"
        self.run(f"echo 'deb [trusted=yes] file:/mirror/{name} ./' >{file} && sync {file}")

    def install(self, *packages: str) -> None:
        """Installs packages so that they survive a power cut. Their services are neither started nor enabled."""
        self.offer(*packages)
        self.run(f"""set -e; export DEBIAN_FRONTEND=noninteractive; cd /etc/systemd/system
            printf '#!/bin/sh\\nexit 101\\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d
            apt-get -qq update
            apt-get -qq -o DPkg::Options::=--force-unsafe-io install --no-install-recommends {" ".join(packages)}
            find . -path './multi-user.target.wants/*' -newer /usr/sbin/policy-rc.d -delete
            rm /usr/sbin/policy-rc.d; sync --file-system /""")

    def power_off(self, disk_first: bool = False) -> None:
        """Cuts the power: all processes are killed, and what has not reached the disk is lost.

        `disk_first` is for file systems in files, which would be written back when their last process ends.
        """
        self.root.unlink(missing_ok=True)
        with contextlib.ExitStack() as stack:
            if pid := self.init_pid():
                # This keeps the file system mounted. Unmounting it before the shutdown would write it back.
                root = os.open(f"/proc/{pid}/root", os.O_RDONLY)
                stack.callback(os.close, root)
                if self.is_on_disk(root):
                    stack.callback(fcntl.ioctl, root, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
                if disk_first:
                    stack.close()
                os.kill(pid, signal.SIGKILL)
            else:
                self.nspawn.signal(signal.SIGKILL)
            until(f"{self.name} is off", self.remove_cgroups, 60, 0.05)
        self.wait_for_release()

    def bypass_page_cache(self) -> None:
        """Otherwise the disk acts as if it had gigabytes of write cache, all of which each flush waits for."""
        run("losetup", "--direct-io=on", run("losetup", "--noheadings", "--output", "NAME", "--associated", self.disk).strip())

    def is_on_disk(self, descriptor: int) -> bool:
        """Guards the shutdown, which must never reach a file system of the host."""
        device = os.fstat(descriptor).st_dev
        loop_devices = run("losetup", "--noheadings", "--output", "MAJ:MIN", "--associated", self.disk).split()
        return f"{os.major(device)}:{os.minor(device)}" in loop_devices

    def remove_cgroups(self) -> bool:
        """Kills what is still in them, and returns whether they are gone."""
        tops = [Path(hierarchy, self.name) for hierarchy in CGROUPS + CONTROLLERS]
        for group in [group for top in tops for group, _, _ in os.walk(top, topdown=False)]:
            with contextlib.suppress(OSError):
                # A process of another PID namespace is listed as 0.
                for pid in filter(None, map(int, Path(group, "cgroup.procs").read_text().split())):
                    os.kill(pid, signal.SIGKILL)
                os.rmdir(group)
        return not any(top.exists() for top in tops)

    def remove(self) -> None:
        if self.folder.exists():
            self.power_off()
            shutil.rmtree(self.folder)
