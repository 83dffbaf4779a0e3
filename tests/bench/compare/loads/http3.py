"""HTTP/3, by ngtcp2's client. It keeps as many requests in flight as the server allows."""

import os
from concurrent.futures import ThreadPoolExecutor

from .. import checks, content
from ..model import Trial
from ..support import find, require, run
from .sizing import for_duration

# The client reports nothing unless it logs every frame. But it writes only bodies, so the kernel's count of the
# bytes that it wrote shows what has arrived.
WITH_IO_COUNTERS = ("sh", "-c", '"$@" && cat /proc/$$/io', "sh")


def fetch(trial: Trial, path: str, count: int) -> int:
    """Sends that many requests on each connection, and returns the bytes received."""
    endpoint, folder, connections = trial.endpoint, trial.deployment.folder, trial.scenario.connections
    sink = folder / os.path.basename(path)
    if not sink.is_symlink():
        sink.symlink_to(os.devnull)
    # The client ignores its --sni option, so the name has to resolve.
    (folder / "hosts").write_text(f"127.0.0.1 {endpoint.host}\n")
    env = {**os.environ, "LD_PRELOAD": "libnss_wrapper.so", "NSS_WRAPPER_HOSTS": str(folder / "hosts")}
    timeout_s = 60 + 3 * trial.options.duration
    command = (*WITH_IO_COUNTERS, "timeout", "--foreground", timeout_s, "gtlsclient", "--quiet",
               "--exit-on-all-streams-close", "--timeout=5s", f"--nstreams={count}", f"--download={folder}",
               endpoint.host, endpoint.port, f"https://{endpoint.host}:{endpoint.port}{path}")
    with ThreadPoolExecutor(connections) as pool:
        outputs = list(pool.map(lambda _: run(*command, timeout_s=timeout_s + 5, env=env), range(connections)))
    received = sum(int(find(r"wchar: (\d+)", output)[1]) for output in outputs)
    expected = connections * count * content.SIZES[path]
    require(received == expected, f"received {received} of {expected} bytes {outputs[0].partition('rchar')[0][:300]}")
    return received


def requests(trial: Trial) -> dict:
    checks.check_responses(trial)
    connections = trial.scenario.connections

    def batch(count: int) -> dict:
        with trial.meter:
            fetch(trial, trial.endpoint.paths[0], count // connections)
        return trial.meter.per_request(count // connections * connections)

    return for_duration(batch, 1000, trial)


def download(trial: Trial) -> dict:
    fetch(trial, "/1k", 1)
    with trial.meter:
        received = sum(fetch(trial, trial.endpoint.paths[0], 1) for _ in range(trial.options.downloads))
    return trial.meter.per_byte(received)
