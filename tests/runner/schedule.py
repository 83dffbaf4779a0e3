"""Reads tests/schedule, and selects jobs by tier and name."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Each tier includes those before it. No run selects the last.
TIERS = ("main", "ci", "full", "none")
CAPACITY = 100


class RunError(Exception):
    """The tests can't be started."""


@dataclass(frozen=True)
class Rule:
    """A row of tests/schedule."""

    prefix: str
    tier: str
    weight: int
    timeout_s: float
    command: str = ""


@dataclass(frozen=True)
class Job:
    """One process: a system test, a crate's tests, a lint or a suite."""

    name: str
    rule: Rule
    argv: tuple[str, ...]
    cwd: Path = ROOT
    needs: tuple[str, ...] = ()
    # The full names of its Rust tests.
    tests: tuple[str, ...] = ()


@dataclass(frozen=True)
class Selection:
    tier: str
    patterns: tuple[str, ...] = ()
    exclusions: tuple[str, ...] = ()

    def includes(self, name: str, rule: Rule) -> bool:
        return (
            TIERS.index(rule.tier) <= TIERS.index(self.tier)
            and (not self.patterns or any(pattern in name for pattern in self.patterns))
            and not any(pattern in name for pattern in self.exclusions)
        )

    def is_within(self, *prefixes: str) -> bool:
        """Whether every pattern starts with one of the prefixes, so that nothing else has to be built."""
        return bool(self.patterns) and all(pattern.startswith(prefixes) for pattern in self.patterns)


def parse(text: str) -> list[Rule]:
    rules = []
    for number, line in enumerate(text.splitlines(), 1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            prefix, tier, weight, minutes, *command = (cell.strip() for cell in line.split("|", 4))
            rule = Rule(prefix, tier, int(weight), float(minutes) * 60, *command)
        except ValueError:
            raise RunError(f"tests/schedule:{number}: write `prefix | tier | weight | minutes`") from None
        if tier not in TIERS or not 0 <= rule.weight <= CAPACITY:
            raise RunError(f"tests/schedule:{number}: tiers are {', '.join(TIERS)}, and weights 0 to {CAPACITY}")
        rules.append(rule)
    return rules


def rule_for(rules: list[Rule], name: str) -> Rule:
    return max((rule for rule in rules if name.startswith(rule.prefix)), key=lambda rule: len(rule.prefix))


def commands(rules: list[Rule], selection: Selection) -> list[Job]:
    """The selected lints and suites."""
    return [
        Job(rule.prefix, rule, ("bash", "-euo", "pipefail", "-c", rule.command))
        for rule in rules
        if rule.command and selection.includes(rule.prefix, rule)
    ]


def in_start_order(jobs: list[Job]) -> list[Job]:
    """Quick feedback comes first. Jobs of one weight stay together, with the longest first, so few run alone."""
    kinds = ["lint", "crate", "system", "suite"]
    jobs = sorted(jobs, key=lambda job: (kinds.index(job.name.split("::")[0]), job.rule.weight, -job.rule.timeout_s))
    # Jobs without weight use the idle time of all others.
    return sorted(jobs, key=lambda job: job.rule.weight > 0)
