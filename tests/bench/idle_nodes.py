#!/usr/bin/env python3
"""Measures the CPU time of idle nodes, by role. See docs/explanation/performance.md."""

import collections
import contextlib
import pathlib
import sys
import tempfile
import time
import tomllib

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import DevPlatform
from lab.processes import Process, until


def wait_until_running(logs, count):
    until("the nodes run", lambda: sum('"message":"running"' in log.read_text() for log in logs.glob("*.log")) >= count, 60)


def enroll(atoll, folder, regions, edges):
    """Has `atoll dev` make the nodes, and returns their configuration files, that of control first."""
    names = ",".join(f"r{chr(ord('a') + number)}" for number in range(regions))
    with contextlib.ExitStack() as stack:
        stack.callback(DevPlatform(atoll, folder, "--regions", names, "--edges", edges).stop)
        wait_until_running(folder / "data/logs", 1 + regions * (edges + 2))
    return sorted(folder.glob("data/nodes/*.toml"), key=lambda config: (role_of(config) != "control", config))


def role_of(config):
    return "+".join(tomllib.loads(config.read_text())["roles"])


@contextlib.contextmanager
def platform(atoll, regions, edges):
    """Yields the role and the process of each node. They start one by one: a hundred at once overload two cores."""
    with contextlib.ExitStack() as stack:
        folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="atoll-idle-")))
        nodes = []
        for config in enroll(atoll, folder, regions, edges):
            process = stack.enter_context(Process(config.stem, [atoll, "node", "--config", config], folder))
            # An orderly end would drain one node after the other.
            stack.callback(process.kill)
            nodes.append((role_of(config), process))
            time.sleep(len(nodes) / 100)
        wait_until_running(folder, len(nodes))
        yield nodes
        if any(process.poll() is not None for _, process in nodes):
            sys.exit("a node has ended")


def cpu_seconds(pid):
    """Reads the clock of clock_getcpuclockid(3), as /proc counts in steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)


def measure(nodes, seconds):
    """Returns the cores that each node uses, by role."""
    began, before = time.monotonic(), [cpu_seconds(process.pid) for _, process in nodes]
    time.sleep(seconds)
    cores = collections.defaultdict(list)
    for (role, process), used in zip(nodes, before, strict=True):
        cores[role].append((cpu_seconds(process.pid) - used) / (time.monotonic() - began))
    return cores


def main():
    parser = benchmark.parser(__doc__)
    parser.add_argument("--regions", type=int, default=3, help="each has a gateway and a host")
    parser.add_argument("--edges", type=int, default=4, help="in each region")
    parser.add_argument("--settle", type=float, default=20, help="seconds before the measurement")
    parser.add_argument("--seconds", type=float, default=20, help="length of the measurement")
    options = parser.parse_args()
    if options.short:
        options.regions = options.edges = options.settle = options.seconds = 1
    with platform(benchmark.prepare(), options.regions, options.edges) as nodes:
        time.sleep(options.settle)
        cores = measure(nodes, options.seconds)
    for role, used in sorted(cores.items()):
        print(f"{len(used):3} {role:8} {1000 * sum(used) / len(used):5.1f} ms of CPU time a second each")
    print(f"{len(nodes):3} nodes use {sum(sum(used) for used in cores.values()):.2f} cores")


if __name__ == "__main__":
    main()
