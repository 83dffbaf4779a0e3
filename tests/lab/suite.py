"""The start of a suite: its programs, its tools, and how it is skipped or interrupted."""

import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NoReturn

from .processes import run

ROOT = Path(__file__).resolve().parents[2]
TOOLS = ROOT / "tests/tools"
EXIT_SKIPPED = 77
STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)


def skip(missing: str) -> NoReturn:
    print(f"skipped: needs {missing}", flush=True)
    sys.exit(EXIT_SKIPPED)


def cache_folder() -> Path:
    return Path(run(TOOLS, "--cache").strip())


def programs_folder(profile: str = "debug") -> Path:
    return Path(os.environ.get("ATOLL_TEST_PROGRAMS") or ROOT / "target" / profile).resolve()


def find_atoll(profile: str = "debug", given: Path | None = None) -> Path:
    """Returns `given`, ATOLL_BIN, the program in ATOLL_TEST_PROGRAMS, or that of the Cargo profile."""
    named = given or os.environ.get("ATOLL_BIN")
    program = Path(named or programs_folder(profile) / "atoll").resolve()
    if program.is_file() and os.access(program, os.X_OK):
        return program
    if named or os.environ.get("ATOLL_TEST_PROGRAMS"):
        sys.exit(f"{program} is not a program")
    skip(f"{program} (run `cargo build{' --release' * (profile == 'release')}`, or set ATOLL_TEST_PROGRAMS)")


def need(*needs: str, python: Path | None = None) -> None:
    """Restarts this script under `tests/tools` with these rows of `tests/needs`, optionally in another interpreter.

    Call it after the arguments are checked, and before anything is started.
    """
    provided = os.environ.get("ATOLL_LAB_NEEDS", "").split()
    if not set(needs) <= set(provided):
        os.environ["ATOLL_LAB_NEEDS"] = " ".join([*provided, *needs])
        sys.stdout.flush()
        os.execv(TOOLS, (TOOLS, *needs, "--", python or sys.executable, "-Bu", *sys.orig_argv[1:]))
    exit_on_signals()


def exit_on_signals() -> None:
    """Turns the first stop signal into an exception, so that cleanup runs. Further ones don't interrupt that."""

    def stop(received: int, _frame: object) -> None:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        sys.exit(128 + received)

    for number in STOP_SIGNALS:
        signal.signal(number, stop)


@contextlib.contextmanager
def uninterrupted() -> Iterator[None]:
    """Defers stop signals until a cleanup is complete."""
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def run_parts(commands: dict[str, list[str]]) -> NoReturn:
    """Runs the parts of a suite in turn. Exits with 1 if one has failed, and otherwise as skipped if one was."""
    exit_on_signals()
    statuses = {}
    for name, command in commands.items():
        print(f"== {name}", flush=True)
        with subprocess.Popen(command) as part:
            try:
                statuses[name] = part.wait()
            finally:
                part.terminate()
    if failed := [name for name, status in statuses.items() if status not in (0, EXIT_SKIPPED)]:
        sys.exit(f"failed: {', '.join(failed)}")
    if skipped := [name for name, status in statuses.items() if status]:
        skip(f"what is named above for {', '.join(skipped)}")
    sys.exit(0)
