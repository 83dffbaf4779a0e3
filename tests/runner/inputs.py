"""Identifies what a run tests, so that `--resume` takes over no pass of anything else."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

OUTPUT_FOLDERS = {".git", "target", "node_modules", "__pycache__"}
# A run's own output, and the files of editors.
SCRATCH_FILES = re.compile(r".*\.(log|out|sw[op])|\.#.*|#.*#|.*~")
VARIABLE_PREFIXES = ("ATOLL_", "CARGO_", "PROPTEST_", "RUSTFLAGS", "RUSTUP_TOOLCHAIN")


def source_files(root: Path) -> Iterator[Path]:
    for folder, subfolders, files in os.walk(root):
        links = [name for name in subfolders if Path(folder, name).is_symlink()]
        # Cargo marks its target folder, whatever the name.
        subfolders[:] = [
            name for name in set(subfolders) - OUTPUT_FOLDERS if not os.path.exists(f"{folder}/{name}/CACHEDIR.TAG")
        ]
        yield from (Path(folder, name) for name in files + links if not SCRATCH_FILES.fullmatch(name))


def version(path: Path) -> tuple[int, ...]:
    """The change time also shows an edit that was made and undone while tests ran, which the content would not."""
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_ctime_ns


def versions(root: Path, environment: Mapping[str, str]) -> dict[str, object]:
    """Covers the checkout's files, the settings in the environment, and the programs that those name."""
    paths = list(source_files(root))
    if folder := environment.get("ATOLL_TEST_PROGRAMS"):
        paths += Path(folder).glob("atoll*")
    if program := environment.get("ATOLL_BIN"):
        paths += [Path(program), Path(program).with_name("atoll-sidecar")]
    settings = {name: value for name, value in environment.items() if name.startswith(VARIABLE_PREFIXES)}
    return {"user": os.geteuid(), **settings, **{str(path): version(path) for path in paths}}


def digest(inputs: dict[str, object]) -> str:
    return hashlib.sha256(repr(sorted(inputs.items())).encode()).hexdigest()[:16]


def changed(before: dict[str, object], after: dict[str, object]) -> list[str]:
    return sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))
