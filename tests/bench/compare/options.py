"""The command line."""

import argparse
from pathlib import Path

from .scenarios import SCENARIOS
from .support import BENCH

PEERS = sorted(file.parent.name for file in BENCH.glob("peers/*/target.json"))
# A run with less of any of these is partial.
AMOUNTS = ("rounds", "duration", "downloads", "slow_seconds", "idle")


def names_from(known: list[str]):
    def names(text: str) -> list[str]:
        chosen = {"all": known, "none": []}.get(text, text.split(","))
        if unknown := set(chosen) - set(known):
            raise argparse.ArgumentTypeError(f"unknown: {', '.join(unknown)}; choose from {', '.join(known)}")
        return chosen

    return names


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser("tests/bench/run", description="Compares Atoll with other proxies.")
    add = parser.add_argument_group("what runs").add_argument
    add("--scenarios", type=names_from(list(SCENARIOS)), default="all", help="all, or some of " + ", ".join(SCENARIOS))
    add("--peers", type=names_from(PEERS), help=f"all, none, or some of {', '.join(PEERS)} (each scenario's own)")
    add("--atoll", action="append", default=[], metavar="NAME=PROGRAM",
        help="a build, or none; repeatable ($ATOLL_BIN, $ATOLL_TEST_PROGRAMS, or target/dist and target/release)")
    add("--target", action="append", default=[], help="a target.json, its folder, or a command that prints one")
    add = parser.add_argument_group("load").add_argument
    add("--rounds", type=int, default=3, help="(%(default)s)")
    add("--duration", type=float, default=1, help="seconds of each load (%(default)s)")
    add("--threads", type=int, default=1, help="worker threads of each hop (%(default)s)")
    add("--downloads", type=int, default=1, help="bodies in each download scenario (%(default)s)")
    add("--slow-seconds", type=float, default=1.5, help="how long the slow reader reads (%(default)s)")
    add("--idle", type=int, default=1000, help="idle connections and WebSockets (%(default)s)")
    add("--rate", type=int, help="requests a second of the open loop (half of the slowest target's capacity)")
    add("--quiet-wait", type=float, default=0, help="seconds to wait for an idle machine before each load, at most")
    add = parser.add_argument_group("output").add_argument
    add("--baseline", help="the target that ratios refer to (in the table, each row's best peer; in JSON, envoy)")
    add("--jsonl", type=Path, help="append each trial to this file (a new one in target/bench)")
    add("--json", action="store_true", help="print a line of JSON for each scenario and target, not the table")
    add("--md", type=Path, help="write the table to this file")
    add("--chart", type=Path, help="write the chart to this file")
    add("--from-jsonl", type=Path, help="run nothing, and report the trials in this file")
    add("--renumber", action="store_true", help="that file has several runs: pair their rounds by order")
    add("--verbose", action="store_true", help="show all figures of each trial, and logs after a failure")
    add = parser.add_argument_group("profiling").add_argument
    add("--hold", type=float, metavar="SECONDS", help="print the hops' pids, and repeat the load for this long")
    add("--profile", metavar="HOP", help="run perf record on edge, gateway, sidecar or caller; implies --hold 10")
    add("--call-graph", choices=("fp", "dwarf"), help="have perf record stacks")
    return parser


def parse() -> argparse.Namespace:
    parser = build_parser()
    options = parser.parse_args()
    for name in (*AMOUNTS, "threads"):
        if getattr(options, name) <= 0:
            parser.error(f"--{name.replace('_', '-')} must be positive")
    if options.profile and not options.hold:
        options.hold = 10
    if options.hold and len(options.scenarios) != 1:
        parser.error("--hold and --profile need one scenario")
    if options.hold and SCENARIOS[options.scenarios[0]].open_loop and not options.rate:
        parser.error("--hold and --profile need --rate for this scenario")
    options.complete = (
        set(options.scenarios) == set(SCENARIOS) and options.peers in (None, PEERS) and options.threads == 1
        and not (options.target or options.from_jsonl or options.rate or options.atoll)
        and all(getattr(options, name) >= parser.get_default(name) for name in AMOUNTS))
    return options
