"""Identifies what a run tests, so that `--resume` takes over no pass of anything else."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

OUTPUT_FOLDERS = {".git", "target", "node_modules", "__pycache__"}
VARIABLE_PREFIXES = ("ATOLL_", "CARGO_", "PROPTEST_", "RUST")


def source_files(root: Path) -> Iterator[Path]:
    for folder, subfolders, files in os.walk(root):
        links = [name for name in subfolders if Path(folder, name).is_symlink()]
        # Cargo marks its target folder, whatever the name.
        subfolders[:] = [
            name for name in set(subfolders) - OUTPUT_FOLDERS if not os.path.exists(f"{folder}/{name}/CACHEDIR.TAG")
        ]
        yield from (Path(folder, name) for name in files + links)


def version(path: Path) -> tuple[int, ...]:
    """The change time also shows an edit that was made and undone while tests ran, which the content would not."""
    try:
        status = path.stat()
    except OSError:
        return ()
    return status.st_ino, status.st_size, status.st_ctime_ns


def digest(root: Path, environment: Mapping[str, str]) -> str:
    """Covers the checkout's files, the settings in the environment, and the programs that those name."""
    settings = sorted(item for item in environment.items() if item[0].startswith(VARIABLE_PREFIXES))
    paths = list(source_files(root))
    if folder := environment.get("ATOLL_TEST_PROGRAMS"):
        paths += Path(folder).glob("atoll*")
    if program := environment.get("ATOLL_BIN"):
        paths += [Path(program), Path(program).with_name("atoll-sidecar")]
    files = [(str(path), version(path)) for path in sorted(paths)]
    return hashlib.sha256(repr((os.geteuid(), settings, files)).encode()).hexdigest()[:16]
