"""Plain HTTP/1.1 by wrk, and TLS handshakes by hey."""

import math
import re

from .. import checks
from ..model import Trial
from ..support import find, require, run
from . import h2load

MILLISECONDS = {"us": 0.001, "ms": 1, "s": 1000, "secs": 1000}


def latencies(output: str) -> dict:
    found = re.findall(r"\n\s+(50|90|99)%+\s+(?:in )?([\d.]+) ?([a-z]+)", output)
    return {"latency_ms": {f"p{share}": float(value) * MILLISECONDS[unit] for share, value, unit in found}}


def keep_alive(trial: Trial) -> dict:
    checks.check_responses(trial)
    endpoint, seconds = trial.endpoint, math.ceil(trial.options.duration)
    # wrk can't warm up for less than a second.
    run(*h2load.command(trial, endpoint, "-n1000"))
    with trial.meter:
        output = run("wrk", "-t1", f"-c{trial.scenario.connections}", f"-d{seconds}s", "--latency",
                     "-H", f"Host: {endpoint.host}", f"http://127.0.0.1:{endpoint.port}{endpoint.paths[0]}",
                     timeout_s=seconds + 60)
    require("Non-2xx" not in output and "Socket errors" not in output, output)
    return trial.meter.per_request(int(find(r"(\d+) requests in", output)[1])) | latencies(output)


def handshakes(trial: Trial) -> dict:
    checks.check_responses(trial)
    endpoint, duration = trial.endpoint, trial.options.duration
    arguments = ("-c", trial.scenario.connections, "-disable-keepalive", "-host", endpoint.host,
                 f"https://127.0.0.1:{endpoint.port}{endpoint.paths[0]}")
    run("hey", "-n", 64, *arguments)
    with trial.meter:
        output = run("hey", "-z", f"{duration}s", *arguments, timeout_s=duration + 60)
    statuses = dict(re.findall(r"\[(\d+)\]\s+(\d+) responses", output))
    require(list(statuses) == ["200"] and "Error distribution" not in output, output[-800:])
    return trial.meter.per_request(int(statuses["200"])) | latencies(output)
