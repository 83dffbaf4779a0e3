"""Faults and their schedules: seeded, named, or parsed from the command line."""

import random
import re
from dataclasses import dataclass, replace

from layout import ADDRESSES, EDGE, GATEWAY, HOSTS, SERVICES

KINDS = ["outage", "one-way", "link", "udp", "loss", "pause", "power", "freeze", "clock"]
# In libfaketime's syntax. Nodes follow a step of 5 s, and outvote the others.
CLOCK_STEPS = [sign + size for sign in "+-" for size in ("5", "90", "1h", "1d", "30d")]
# Besides a machine's name: the host of a service, or the leading control node, at the start of the round.
TARGETS = [*ADDRESSES, *SERVICES, "leader"]
SECONDS_MAX = 60
REGION_OUTAGE_SHARE = 0.2


@dataclass(frozen=True)
class Fault:
    kind: str
    machine: str
    seconds: float
    # The other end of a link, or the step of a clock.
    argument: str = ""
    start_s: float = 0

    @property
    def end_s(self):
        return self.start_s + self.seconds

    def __str__(self):
        return f"{self.kind},{self.machine},{self.seconds:g},{self.argument},{self.start_s:g}".removesuffix(
            ",0"
        ).rstrip(",")

    @staticmethod
    def parse(text):
        kind, machine, seconds, argument, start_s = (text + ",,").split(",")[:5]
        pattern = {"link": "|".join(TARGETS), "clock": r"[+-]\d+[mhd]?"}.get(kind, "")
        if kind not in KINDS or machine not in TARGETS or not re.fullmatch(pattern, argument):
            raise ValueError(text)
        return Fault(kind, machine, float(seconds), argument, float(start_s or 0))

    def resolve(self, machines):
        """Replaces the names of services, and `leader`, by those of their machines."""
        return replace(
            self, machine=machines.get(self.machine, self.machine), argument=machines.get(self.argument, self.argument)
        )


@dataclass(frozen=True)
class Schedule:
    name: str
    faults: list[Fault]
    # No request may fail, even during the faults.
    is_lossless: bool = False
    # Control must wait for the hosts, and start no replacement.
    keeps_instances: bool = False


SHORT = [
    Schedule("short", [Fault("outage", EDGE, 4)], is_lossless=True),
    Schedule("short", [Fault("pause", host, 5) for host in HOSTS], is_lossless=True),
    # The cut outlasts the time that requests are held, so it takes a relay.
    Schedule("short", [Fault("link", EDGE, 16, GATEWAY)], is_lossless=True),
]
NAMED = {
    schedule.name: schedule
    for schedule in (
        # All hosts are away for longer than `host_gone_ms` and the eviction interval. That of `slow` returns last.
        Schedule(
            "uneven-healing",
            [*(Fault("outage", host, 50) for host in HOSTS), Fault("outage", "slow", 60)],
            keeps_instances=True,
        ),
        # Gossip declares the host dead, while the singleton runs on.
        Schedule("silent-singleton", [Fault("udp", "singleton", 55)]),
        # A month of cron times seems to have passed.
        Schedule("clock-ahead", [Fault("clock", "leader", 20, "+30d")]),
    )
}


def parse(words):
    if len(words) == 1 and words[0] in NAMED:
        return NAMED[words[0]]
    return Schedule("faults", [Fault.parse(word) for word in words])


def seeded(seed):
    """Overlapping faults of 0.5 to 60 s, each on another machine: up to three, or a region's outage and one more."""
    chance = random.Random(seed)
    if chance.random() < REGION_OUTAGE_SHARE:
        faults, count = region_outage(chance), chance.randint(0, 1)
    else:
        faults, count = [], chance.randint(1, 3)
    spared = [machine for machine in ADDRESSES if all(fault.machine != machine for fault in faults)]
    return Schedule(
        f"seed {seed}", faults + [random_fault(chance, machine) for machine in chance.sample(spared, count)]
    )


def random_fault(chance, machine):
    kind = chance.choice(KINDS)
    arguments = {"link": [other for other in ADDRESSES if other != machine], "clock": CLOCK_STEPS}.get(kind, [""])
    return Fault(kind, machine, random_seconds(chance), chance.choice(arguments), round(chance.uniform(0, 4), 1))


def region_outage(chance):
    """The app's region loses its network or its power at once. Its machines return 1 to 6 s apart, in any order."""
    kind, seconds, faults = chance.choice(["outage", "outage", "power"]), chance.uniform(13, SECONDS_MAX), []
    for machine in chance.sample([GATEWAY, *HOSTS], 1 + len(HOSTS)):
        faults.append(Fault(kind, machine, round(seconds, 1)))
        seconds -= chance.uniform(1, 6)
    return faults


def random_seconds(chance):
    """Half are shorter than 10 s."""
    return round(0.5 * (2 * SECONDS_MAX) ** chance.random() ** 0.7, 1)
