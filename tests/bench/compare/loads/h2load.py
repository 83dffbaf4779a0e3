"""HTTP/2, HTTP/1.1 and gRPC, by h2load."""

import dataclasses
import math
import subprocess

from lab.processes import Failure

from .. import checks, content
from ..meter import percentiles
from ..model import Endpoint, Trial
from ..support import find, require, run
from .sizing import for_duration

# The part of a batch that is metered: after the handshakes, and before connections run out of requests.
FIRST_PERCENT, LAST_PERCENT = 20, 90


def command(trial: Trial, endpoint: Endpoint, *arguments: str) -> list[str]:
    scenario = trial.scenario
    fields = [f"--header={name}: {value}" for name, value in scenario.fields.items()]
    return ["h2load", f"--connect-to=127.0.0.1:{endpoint.port}", f"-c{scenario.connections}", f"-m{scenario.streams}",
            *(["--h1"] if scenario.http1 else []), *fields, *arguments, *endpoint.urls()]


def check(trial: Trial, output: str, paths: tuple[str, ...], count: int) -> int:
    """Returns the bytes of all bodies, if every request got its whole response."""
    http1 = trial.scenario.http1
    find("Application protocol: " + ("http/1.1" if http1 else "h2"), output)
    find(rf" {count} done, .* 0 errored, 0 timeout", output)
    # h2load misses a status without a reason phrase, which HAProxy sends over HTTP/1.1.
    find(rf" ({count}{'|0' if http1 else ''}) 2xx, 0 3xx, 0 4xx, 0 5xx", output)
    received = int(find(r"\((\d+)\) data", output)[1])
    expected = count // len(paths) * sum(content.body_size(path) or 0 for path in paths)
    require(received == expected, f"received {received} of {expected} bytes")
    return received


def read_until(lines, prefix: str) -> str:
    output = ""
    for line in lines:
        output += line
        if line.startswith(prefix):
            return output
    raise Failure(f"h2load ended early: {output[-800:]}")


def batch(trial: Trial, count: int, arguments: tuple[str, ...]) -> dict:
    """Sends about that many requests. A load that ended by time would abort some, and so empty the proxies' pools."""
    scenario, paths, log = trial.scenario, trial.endpoint.paths, trial.deployment.folder / "latencies"
    log.unlink(missing_ok=True)
    # Each connection requests each path equally often, and progress is reported in tenths.
    count += -count % math.lcm(scenario.connections * len(paths), 10)
    bounded = ["timeout", str(60 + 5 * trial.options.duration),
               *command(trial, trial.endpoint, f"-n{count}", f"--log-file={log}", *arguments)]
    with subprocess.Popen(bounded, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as client:
        try:
            output = read_until(client.stdout, f"progress: {FIRST_PERCENT}%")
            with trial.meter:
                output += read_until(client.stdout, f"progress: {LAST_PERCENT}%")
            output += "".join(client.stdout or [])
        finally:
            client.terminate()
    check(trial, output, paths, count)
    metered = log.read_text().splitlines()[count * FIRST_PERCENT // 100:count * LAST_PERCENT // 100]
    return trial.meter.per_request(len(metered)) | percentiles([int(line.split()[2]) / 1000 for line in metered])


def steady_load(trial: Trial, *arguments: str) -> dict:
    count = max(50, 5 * trial.scenario.connections * trial.scenario.streams)
    return for_duration(lambda count: batch(trial, count, arguments), count, trial)


def requests(trial: Trial) -> dict:
    checks.check_responses(trial)
    if trial.scenario.firewall:
        checks.check_firewall(trial)
    return steady_load(trial)


def grpc(trial: Trial) -> dict:
    message = trial.deployment.folder / "message"
    message.write_bytes(content.grpc_message(256))
    call = (f"--data={message}", "--header=content-type: application/grpc", "--header=te: trailers")
    frames = run("nghttp", "-nv", *call, f"http://127.0.0.1:{trial.endpoint.port}{content.GRPC_PATH}")
    find(r"(?s)\) content-type: application/grpc.*recv DATA.*grpc-status: 0", frames)
    return steady_load(trial, *call)


def transfer(trial: Trial, endpoint: Endpoint, count: int) -> int:
    output = run(*command(trial, endpoint, f"-n{count}"), timeout_s=60 * count)
    return check(trial, output, endpoint.paths, count)


def download(trial: Trial) -> dict:
    transfer(trial, dataclasses.replace(trial.endpoint, paths=("/64m",)), 1)
    with trial.meter:
        received = transfer(trial, trial.endpoint, trial.options.downloads)
    return trial.meter.per_byte(received)
