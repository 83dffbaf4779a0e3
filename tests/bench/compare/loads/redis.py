"""Small messages over TCP, by redis-benchmark. Each command increments a counter, which shows the work done."""

import time

from .. import checks
from ..model import Trial
from ..support import require, wait_until

WARM_UP_COMMANDS = 5000
RATE_MAX = 2_000_000


def commands(trial: Trial) -> dict:
    duration = trial.options.duration
    with checks.connect(trial.endpoint) as connection, connection.makefile("rb") as replies:

        def counter() -> int:
            connection.sendall(b"INCRBY counter 0\r\n")
            return int(replies.readline().removeprefix(b":"))

        warm = counter() + WARM_UP_COMMANDS
        # It outlasts the meter, which so leaves out the handshakes between hops. It exits on any error.
        client = trial.deployment.spawn("redis-benchmark", [
            "redis-benchmark", "-h", "127.0.0.1", "-p", trial.endpoint.port, "-c", trial.scenario.connections, "-q",
            "-n", round(RATE_MAX * (duration + 1)), "incr", "counter"])
        wait_until(lambda: counter() > warm, "redis-benchmark's first commands")
        before = counter()
        with trial.meter:
            time.sleep(duration)
            done = counter() - before
        require(client.poll() is None, f"redis-benchmark exited: {client.log.read_text()[-300:]}")
        client.stop()
    return trial.meter.per_request(done)
