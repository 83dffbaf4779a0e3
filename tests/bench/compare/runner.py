"""Runs the rounds. In each scenario the targets take turns, and each round starts them afresh."""

import argparse
import contextlib
import os
from collections.abc import Generator
from pathlib import Path

from . import machine, trial
from .model import Deployment, Scenario, Target
from .scenarios import CHAIN
from .support import log


def worker_threads(scenario: Scenario, options: argparse.Namespace) -> int:
    return options.threads * (2 if scenario.doubles else 1)


def takes_part(target: Target, scenario: Scenario) -> bool:
    return bool(target.setup(scenario)) and (not target.limited or target.name in scenario.peers)


class Runner:
    def __init__(self, targets: list[Target], scenarios: list[Scenario], root: Path, options: argparse.Namespace):
        self.root, self.options = root, options
        self.plan = [(target, scenario) for scenario in scenarios for target in targets if takes_part(target, scenario)]
        self.versions = {target: target.version() for target in targets}
        self.started: dict[tuple, Deployment] = {}

    def key(self, target: Target, scenario: Scenario) -> tuple:
        """Equal for the trials that share a deployment."""
        return target, target.setup(scenario), scenario.group, worker_threads(scenario, self.options)

    def scenarios_of(self, key: tuple) -> list[Scenario]:
        return [scenario for target, scenario in self.plan if self.key(target, scenario) == key]

    def deployment(self, target: Target, scenario: Scenario) -> Deployment:
        key = self.key(target, scenario)
        if key not in self.started:
            self.started[key] = target.deployment(self.root, worker_threads(scenario, self.options))
            self.started[key].start(self.scenarios_of(key))
        return self.started[key]

    def stop(self, key: tuple) -> None:
        if key in self.started:
            self.started[key].stop()
            del self.started[key]

    def close(self) -> None:
        with contextlib.ExitStack() as cleanup:
            for key in self.started:
                cleanup.callback(self.stop, key)

    def records(self) -> Generator[dict, None, None]:
        for number in range(self.options.rounds):
            for target, scenario in self.plan:
                if scenario.open_loop and not self.options.rate:
                    self.options.rate = round(self.lowest_capacity(scenario) / 2)
                outcome = self.attempt(target, scenario, scenario)
                yield {
                    "scenario": scenario.name, "target": target.name, "round": number, **outcome,
                    "title": target.title, "version": self.versions[target], "machine": machine.description(),
                    "worker_threads": worker_threads(scenario, self.options), "duration_s": self.options.duration,
                    "calibration_cpu_s": machine.calibration_cpu_s(), "load_average": os.getloadavg()[0],
                }
                key = self.key(target, scenario)
                if scenario is self.scenarios_of(key)[-1]:
                    self.stop(key)

    def lowest_capacity(self, scenario: Scenario) -> float:
        outcomes = [self.attempt(target, scenario, CHAIN) for target, planned in self.plan if planned is scenario]
        return min((outcome["figures"]["rps"] for outcome in outcomes if "figures" in outcome), default=0)

    def attempt(self, target: Target, deployed_for: Scenario, scenario: Scenario) -> dict:
        try:
            deployment = self.deployment(target, deployed_for)
            machine.wait_until_quiet(self.options.quiet_wait)
            return {"figures": trial.measure(trial.prepare(scenario, deployment, self.options))}
        except Exception as error:
            key = self.key(target, deployed_for)
            if self.options.verbose and key in self.started:
                log(self.started[key].log_tails())
            # The next scenario must not inherit the fault.
            self.stop(key)
            return {"failed": f"{type(error).__name__}: {error}"}
