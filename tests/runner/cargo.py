"""Builds the programs and the Rust tests, and turns those tests into jobs."""

from __future__ import annotations

import json
import re
import subprocess
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from .schedule import ROOT, Job, Rule, RunError, Selection, rule_for

# A function whose first statement is `require!(...)`.
REQUIRE = re.compile(r"fn (\w+)\(\) \{\s*(?://.*\s*)*(?:\w+::)?require!\(([^)]*)\)")


@dataclass(frozen=True)
class Executable:
    name: str
    path: Path
    package: Path
    sources: Path
    is_test: bool


def build(*arguments: str) -> list[Executable]:
    argv = ["cargo", *arguments, "--message-format=json-render-diagnostics"]
    try:
        process = subprocess.run(argv, cwd=ROOT, stdout=subprocess.PIPE, text=True)
    except FileNotFoundError:
        raise RunError("cargo is not on the PATH: install Rust; with sudo, use `sudo -E env PATH=\"$PATH\"`") from None
    if process.returncode:
        raise RunError(f"`cargo {' '.join(arguments)}` failed")
    executables = []
    for message in map(json.loads, process.stdout.splitlines()):
        if message.get("executable"):
            target, package = message["target"], Path(message["manifest_path"]).parent
            name = f"crate::{package.relative_to(ROOT)}::{'lib' if 'lib' in target['kind'] else target['name']}"
            name = "system" if name == "crate::tests::system" else name
            path, sources = Path(message["executable"]), Path(target["src_path"]).parent
            executables.append(Executable(name, path, package, sources, message["profile"]["test"]))
    return executables


def build_programs() -> Path:
    """Returns the folder with the programs under test."""
    return build("build", "-patoll", "-patoll-sidecar", "-patoll-example-shop", "--bins")[0].path.parent


def test_jobs(rules: list[Rule], selection: Selection) -> list[Job]:
    if selection.is_within("lint::", "suite::"):
        return []
    is_partial = selection.is_within("lint::", "suite::", "system::")
    executables = build("test", "--no-run", *(["-patoll-tests"] if is_partial else ["--workspace"]), "--tests")
    jobs: list[Job] = []
    unused = {rule for rule in rules if not rule.command}
    for executable in sorted((one for one in executables if one.is_test), key=lambda one: one.name):
        tests = {test: rule_for(rules, f"{executable.name}::{test}") for test in list_tests(executable)}
        unused -= set(tests.values())
        for test in list_tests(executable, "--ignored"):
            if tests[test].prefix in ("crate::", "system::"):
                raise RunError(f"{executable.name}::{test} has #[ignore]: give it a row in tests/schedule")
        tests = {test: rule for test, rule in tests.items() if selection.includes(f"{executable.name}::{test}", rule)}
        jobs += group(executable, tests)
    if unused and not is_partial:
        raise RunError(f"tests/schedule: no test matches {', '.join(sorted(rule.prefix for rule in unused))}")
    return jobs


def list_tests(executable: Executable, *options: str) -> list[str]:
    output = subprocess.check_output([executable.path, "--list", *options], text=True)
    return re.findall(r"^(.*): test$", output, re.MULTILINE)


def declared_needs(sources: Path) -> dict[str, set[str]]:
    """The needs of the tests below a folder, by the name of their function."""
    needs: dict[str, set[str]] = defaultdict(set)
    for path in sources.rglob("*.rs"):
        for function, names in REQUIRE.findall(path.read_text(encoding="utf-8")):
            needs[function].update(re.findall(r'"(.*?)"', names))
    return needs


def group(executable: Executable, tests: dict[str, Rule]) -> list[Job]:
    """Gives each system test a process. A crate's tests share one if they have the same rule and needs."""
    needs_by_function = declared_needs(executable.sources)
    groups = defaultdict(list)
    for test, rule in tests.items():
        needs = tuple(sorted(needs_by_function.get(test.split("::")[-1], ())))
        if executable.name == "system":
            name = f"system::{test}"
        else:
            name = "+".join([max(executable.name, rule.prefix.rstrip(":"), key=len), *needs])
        groups[name, rule, needs].append(test)
    # Captured output would be lost at a timeout.
    option = "--nocapture" if executable.name == "system" else "--test-threads=4"
    argv = (str(executable.path), option, "--color=never", "--include-ignored", "--exact")
    prefix = f"{executable.name}::"
    return [
        Job(name, rule, (*argv, *members), executable.package, needs, tuple(prefix + test for test in members))
        for (name, rule, needs), members in groups.items()
    ]
