"""The command line that the single measurements of tests/bench share."""

import argparse
from pathlib import Path

from . import suite


def parser(description: str | None) -> argparse.ArgumentParser:
    result = argparse.ArgumentParser(description=description)
    result.add_argument("--short", action="store_true", help="only check that it works; the figures mean nothing")
    return result


def prepare(*needs: str, python: Path | None = None) -> Path:
    """Provides the tools, and returns the program to measure."""
    program = suite.find_atoll("release")
    suite.need("basics", *needs, python=python)
    return program
