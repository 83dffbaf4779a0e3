"""Installs real programs into the tests' cache, from Debian or conda-forge. Nothing is installed system-wide."""

import dataclasses
import fcntl
import hashlib
import json
import os
import re
import shutil
from pathlib import Path

from lab.processes import Failure, run
from lab.suite import cache_folder

FOLDER = Path(os.environ.get("ATOLL_INTEGRATIONS_DIR") or cache_folder() / "integrations").resolve()
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"


@dataclasses.dataclass(frozen=True)
class Program:
    """Packages that are unpacked into one folder. The version of the first is that of the program."""

    title: str
    # A suite of Debian, or "conda-forge".
    source: str
    packages: tuple[str, ...]

    @property
    def folder(self) -> Path:
        name = self.packages[0].split("=")[0]
        return FOLDER / f"{name}-{hashlib.sha256(repr((self.source, self.packages)).encode()).hexdigest()[:8]}"

    @property
    def path(self) -> list[Path]:
        return [self.folder / name for name in ("bin", "sbin", "usr/bin", "usr/sbin")]

    def missing_installer(self) -> str | None:
        installer = "micromamba" if self.source == "conda-forge" else "apt-get"
        return None if (self.folder / "installed-version").exists() or shutil.which(installer) else installer

    def install(self) -> str:
        """Installs the packages unless they are there, and returns the version."""
        FOLDER.mkdir(parents=True, exist_ok=True)
        version = self.folder / "installed-version"
        with open(FOLDER / "lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not version.exists():
                shutil.rmtree(self.folder, ignore_errors=True)
                version.write_text(from_conda(self) if self.source == "conda-forge" else from_debian(self))
        return version.read_text()


def conda(title: str, *packages: str) -> Program:
    """Packages of conda-forge, each as NAME=VERSION."""
    return Program(title, "conda-forge", packages)


def debian(title: str, suite: str, *packages: str) -> Program:
    """Packages of a suite such as `trixie`, without their dependencies."""
    return Program(title, suite, packages)


def from_conda(program: Program) -> str:
    run("micromamba", "create", "-qy", "-p", str(program.folder), "--override-channels", "-c", "conda-forge",
        *program.packages, env={"MAMBA_ROOT_PREFIX": str(FOLDER / "mamba")})
    records = (json.loads(path.read_text()) for path in program.folder.glob("conda-meta/*.json"))
    return next(str(record["version"]) for record in records if record["name"] == program.packages[0].split("=")[0])


def from_debian(program: Program) -> str:
    options = apt_options(program.source)
    program.folder.mkdir()
    run("apt-get", *options, "update", "--error-on=any")
    run("apt-get", *options, "download", *program.packages, cwd=program.folder)
    first = next(program.folder.glob(f"{program.packages[0]}_*.deb"))
    version = run("dpkg-deb", "--field", str(first), "Version").strip()
    for archive in list(program.folder.glob("*.deb")):
        run("dpkg-deb", "--extract", str(archive), str(program.folder))
        archive.unlink()
    # Without Debian's epoch and revision.
    return re.split("[-+~]", version.split(":")[-1])[0]


def apt_options(suite: str) -> list[str]:
    """Gives apt a state of its own, for one suite of the mirror that this machine uses."""
    mirror = re.search(r"'(\S+/debian)/dists/", run("apt-get", "update", "--print-uris"))
    if not mirror:
        raise Failure("apt has no mirror of Debian among its sources")
    state = FOLDER / f"apt-{suite}"
    for name in ("lists/partial", "cache/archives/partial", "none"):
        (state / name).mkdir(parents=True, exist_ok=True)
    (state / "status").touch()
    (state / "sources.list").write_text(f"deb [signed-by={KEYRING}] {mirror[1]} {suite} main\n")
    paths = {"Etc::sourcelist": "sources.list", "Etc::sourceparts": "none", "State::lists": "lists",
             "State::status": "status", "Cache": "cache"}
    # This machine's hooks would refresh its own caches.
    (state / "config").write_text("#clear APT::Update;\n")
    return [f"--config-file={state}/config", *(f"-oDir::{key}={state / name}" for key, name in paths.items())]


# The rented servers use it too.
MINIO = conda("MinIO", "minio-server=2025.01.20.14.49.07")
