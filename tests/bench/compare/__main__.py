"""Chooses the targets, runs them, and writes the results."""

import contextlib
import json
import os
import resource
import sys
import tempfile
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

from lab import suite
from lab.processes import Failure

from . import certificates, chart, content, profiling, report, results, scenarios, tools
from .atoll import AtollBuild
from .model import Scenario, Target
from .options import parse
from .peer import Peer
from .runner import Runner
from .support import BENCH, OUTPUT, REPOSITORY, log, require

BUILDS = {"package": REPOSITORY / "target/dist/atoll", "release": REPOSITORY / "target/release/atoll"}


def choose_builds(options: Namespace) -> list[Target]:
    if options.atoll == ["none"]:
        return []
    builds = {}
    is_named = os.environ.get("ATOLL_BIN") or os.environ.get("ATOLL_TEST_PROGRAMS")
    for given in options.atoll or ([str(suite.find_atoll())] if is_named else []):
        name, _, program = given.rpartition("=")
        require(os.path.isfile(program), f"{program} is not a program")
        builds[name or Path(program).resolve().parent.name] = Path(program)
        options.complete = False
    builds = builds or {name: program for name, program in BUILDS.items() if program.exists()}
    if not builds:
        suite.skip("a build of Atoll (run `cargo build --release` or `infra/package/optimize`)")
    return [AtollBuild(name, program) for name, program in builds.items()]


def choose_peers(options: Namespace) -> list[Target]:
    by_default = options.peers is None
    names = tools.peer_names(options)
    peers = [*(Peer(str(BENCH / "peers" / name), limited=by_default) for name in names), *map(Peer, options.target)]
    for peer in peers:
        if peer.missing:
            log(f"skipped {peer.name}: found no program for {', '.join(peer.missing)}")
            options.complete = False
    return [peer for peer in peers if not peer.missing]


def raise_open_file_limit(options: Namespace) -> None:
    limit = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], max(65536, 3 * options.idle))
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    if options.idle > (possible := (limit - 2000) // 2):
        require(possible > 0, f"the limit of {limit} open files is too low: raise `ulimit -Hn`")
        log(f"the limit of open files allows only {possible} idle connections")
        options.idle = possible


@contextlib.contextmanager
def open_runner(chosen: list[Scenario], options: Namespace) -> Iterator[Runner]:
    builds = choose_builds(options)
    tools.provide(options)
    targets = choose_peers(options) + builds
    raise_open_file_limit(options)
    OUTPUT.mkdir(parents=True, exist_ok=True)
    parent = os.environ.get("BENCH_DIR") or ("/dev/shm" if os.access("/dev/shm", os.W_OK) else None)
    with tempfile.TemporaryDirectory(prefix="bench-", dir=parent) as folder:
        root = Path(folder).resolve()
        certificates.create(root / "certs")
        content.create(root / "content")
        with contextlib.closing(Runner(targets, chosen, root, options)) as runner:
            yield runner


def profile(options: Namespace) -> None:
    with open_runner([scenarios.SCENARIOS[options.scenarios[0]]], options) as runner:
        for target, scenario in runner.plan:
            profiling.hold(target, scenario, runner.deployment(target, scenario), options)
            runner.close()


def measure(options: Namespace) -> list[dict]:
    records, began = [], time.monotonic()
    path = options.jsonl or OUTPUT / time.strftime("%Y%m%d-%H%M%S.jsonl")
    with open_runner(scenarios.select(options.scenarios), options) as runner, path.open("a") as file:
        for record in runner.records():
            records.append(record)
            print(json.dumps(record), file=file, flush=True)
            failure = record.get("failed")
            outcome = f"FAILED: {failure}" if failure else report.describe(record["figures"], options.verbose)
            log(f"{time.monotonic() - began:4.0f} s  {record['scenario']} {record['target']}: {outcome}")
    log(f"all figures are in {path}")
    return records


def publish(measured: results.Results, options: Namespace) -> None:
    text = report.markdown(measured, options.baseline)
    if options.json:
        for scenario, target in measured.trials:
            print(json.dumps(measured.summary(scenario, target, options.baseline or "envoy")))
    else:
        print(text)
    if options.md:
        options.md.write_text(text)
    if options.chart:
        options.chart.write_text(chart.draw(measured))
    if options.complete:
        report.update_manual(text, chart.draw(measured))
    log(f"updated {report.MANUAL}" if options.complete else "a partial run: the manual is unchanged")


def main() -> None:
    options = parse()
    if options.hold:
        return profile(options)
    records = results.read(options.from_jsonl, options.renumber) if options.from_jsonl else measure(options)
    require(records, "none of these targets runs any of these scenarios")
    publish(results.Results(records), options)
    failed = sorted({f"{record['scenario']} ({record['target']})" for record in records if "failed" in record})
    require(not failed, f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    try:
        main()
    except Failure as error:
        sys.exit(f"tests/bench/run: {error}")
