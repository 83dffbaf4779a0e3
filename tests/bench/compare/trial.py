"""Runs one load against one started target, and adds the checks and figures that all scenarios share."""

import argparse
import os
import time

from lab import procfs

from . import checks, machine
from .meter import Meter
from .model import Deployment, Scenario, Trial
from .support import require

# Checks before a load, and the misses that fill a cache.
SETUP_REQUESTS_MAX = 20


def prepare(scenario: Scenario, deployment: Deployment, options: argparse.Namespace) -> Trial:
    endpoint = deployment.endpoint(scenario)
    if endpoint.ca:
        # A server can listen before it has forked the worker that is to be charged.
        checks.connect(endpoint).close()
    return Trial(scenario, deployment, endpoint, Meter(deployment.hops(scenario)), options)


def cpu_s_by_user(trial: Trial) -> dict[str, float]:
    harness = sum(os.times()[:4])
    return {
        "client": harness,
        "app": procfs.cpu_s([trial.deployment.apps[trial.scenario.app].pid()]),
        "other": machine.busy_s() - harness - procfs.cpu_s(procfs.tree(os.getpid())[1:]),
    }


def measure(trial: Trial) -> dict:
    scenario, meter = trial.scenario, trial.meter
    app = trial.deployment.apps[scenario.app]
    requests_before = 0 if scenario.reaches_app is None else app.requests()
    cpu_before, began = cpu_s_by_user(trial), time.monotonic()
    figures = scenario.load(trial)
    figures["seconds"] = meter.seconds
    if scenario.open_loop:
        # It replaces processes, whose CPU time and memory are then unknown.
        return figures
    available_s = (time.monotonic() - began) * machine.CORES
    shares = {user: max(0, now - cpu_before[user]) / available_s for user, now in cpu_s_by_user(trial).items()}
    require(trial.deployment.hops(scenario) == meter.hops, "a hop's processes changed during the load")
    if scenario.reaches_app is not None:
        reached, sent = app.requests() - requests_before, figures.get("requests", 0)
        plausible = reached >= sent * 0.99 if scenario.reaches_app else reached <= SETUP_REQUESTS_MAX + sent / 100
        require(plausible, f"{reached} of {sent} requests reached the app")
        figures["app_requests"] = reached
    threads = {hop: len(times) for hop, times in meter.thread_cpu_s.items()}
    return figures | {"peak_rss_mib": meter.peak_rss_mib, "threads": threads, "cpu_share": shares}
