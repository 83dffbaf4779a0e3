"""Cached Debian root file systems, and apt repositories for machines that reach no mirror."""

import fcntl
import functools
import hashlib
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .processes import run
from .suite import ROOT

SUITES = {12: "bookworm", 13: "trixie"}
SERVER = ("systemd", "systemd-sysv", "dbus", "openssh-server", "ca-certificates", "iproute2", "procps")
LAPTOP = ("openssh-client", "ca-certificates", "curl")
# ROOT FOLDER PACKAGE...: the root's own apt downloads what it lacks. Its changes to the root stay in memory.
DOWNLOAD = """
root=$1 folder=$2; shift 2
mount -t tmpfs tmpfs "$folder/scratch"; cd "$folder/scratch"; mkdir upper work merged; ln -s "$root" lower
mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged
cp -L --remove-destination /etc/resolv.conf /etc/hosts merged/etc/
chroot merged apt-get -q -o Acquire::Languages=none update --error-on=any
chroot merged apt-get -qy install --download-only --no-install-recommends "$@"
find merged/var/cache/apt/archives -name '*.deb' -exec cp -t "$folder" {} +
"""


@functools.cache
def root(release: int, packages: tuple[str, ...]) -> Path:
    return Path(subprocess.check_output([ROOT / "tests/debian-root", SUITES[release], *packages], text=True).strip())


def repositories(base: Path) -> Path:
    """The folder with all repositories for a root. A root that is made anew may need other versions."""
    status = hashlib.sha256((base / "var/lib/dpkg/status").read_bytes()).hexdigest()[:12]
    folder = base.parent.parent / "repositories" / status
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def repository(base: Path, packages: Sequence[str]) -> Path:
    """Returns a flat repository with these packages, and those of their dependencies that the root lacks."""
    folder = repositories(base) / "_".join(sorted(packages))
    with open(f"{folder}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            stage = Path(f"{folder}.partial")
            shutil.rmtree(stage, ignore_errors=True)
            (stage / "scratch").mkdir(parents=True)
            unshare = ["unshare", "--mount", "--pid", "--kill-child"]
            run(*unshare, "sh", "-ec", DOWNLOAD, "download", base, stage, *packages, env={"TMPDIR": "/tmp"})
            (stage / "scratch").rmdir()
            # apt would decode the `%3a` of an epoch.
            archives = [file.rename(stage / file.name.replace("%", "_")) for file in sorted(stage.glob("*.deb"))]
            (stage / "Packages").write_text("\n".join(map(index_entry, archives)))
            stage.rename(folder)
    return folder


def index_entry(archive: Path) -> str:
    contents = archive.read_bytes()
    location = f"Filename: ./{archive.name}\nSize: {len(contents)}\nSHA256: {hashlib.sha256(contents).hexdigest()}\n"
    return run("dpkg-deb", "--field", archive) + location
