"""Keeps one scenario's load running, for perf or for another tool."""

import argparse
import signal
import time

from . import trial
from .model import Deployment, Scenario, Target
from .report import describe
from .support import OUTPUT, log, require


def hold(target: Target, scenario: Scenario, deployment: Deployment, options: argparse.Namespace) -> None:
    first = trial.prepare(scenario, deployment, options)
    hops = {hop: ",".join(map(str, pids)) for hop, pids in first.meter.hops.items()}
    require(options.profile in (None, *hops), f"the hops of {scenario.name} are {', '.join(hops)}")
    log(f"{target.name} serves {first.endpoint.urls()[0]} from {deployment.folder}; pids: {hops}")
    perf, file = None, OUTPUT / f"{target.name}-{scenario.name}-{options.profile}.perf"
    if options.profile:
        call_graph = [f"--call-graph={options.call_graph}"] if options.call_graph else []
        command = ["perf", "record", "-e", "cpu-clock", *call_graph, "-o", file, "-p", hops[options.profile]]
        perf = deployment.spawn("perf", command)
    deadline = time.monotonic() + options.hold
    while time.monotonic() < deadline:
        log(describe(trial.measure(trial.prepare(scenario, deployment, options)), options.verbose))
    if perf:
        require(perf.poll() in (None, 0), f"perf failed: {perf.log.read_text()}")
        perf.send_signal(signal.SIGINT)
        perf.wait(120)
        log(f"perf report --no-children --sort sym -i {file}")
