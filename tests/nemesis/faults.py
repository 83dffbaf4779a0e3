"""Faults, their seeded schedules, and their injection."""

import random
import signal
import time
from dataclasses import dataclass

from lab.processes import run
from world import ADDRESSES

# What the router drops, by the addresses of the machine and of its peer.
RULES = {
    "outage": ["ip saddr {0}", "ip daddr {0}"],
    "one-way": ["ip saddr {0}"],
    "link": ["ip saddr {0} ip daddr {1}", "ip saddr {1} ip daddr {0}"],
    "udp": ["ip daddr {0} ip protocol udp"],
    "loss": ["ip saddr {0} numgen random mod 10 0", "ip daddr {0} numgen random mod 10 0"],
}
KINDS = [*RULES, "pause", "power"]


@dataclass(frozen=True)
class Fault:
    kind: str
    machine: str
    seconds: float
    peer: str = ""
    start_s: float = 0

    def __str__(self):
        return ",".join(map(str, vars(self).values()))

    @staticmethod
    def parse(text):
        kind, machine, seconds, peer, start_s = (text + ",,").split(",")[:5]
        if kind not in KINDS or machine not in ADDRESSES or (kind == "link" and peer not in ADDRESSES):
            raise ValueError(text)
        return Fault(kind, machine, float(seconds), peer, float(start_s or 0))


def schedule(seed):
    """Up to three faults of 0.5 to 60 s, each on another machine. They overlap, and end at different times."""
    chance, faults = random.Random(seed), []
    for machine in chance.sample(list(ADDRESSES), chance.randint(1, 3)):
        kind, peer = chance.choice(KINDS), chance.choice([other for other in ADDRESSES if other != machine])
        seconds, start_s = round(0.5 * 120 ** chance.random() ** 0.7, 1), round(chance.uniform(0, 4), 1)
        faults.append(Fault(kind, machine, seconds, peer * (kind == "link"), start_s))
    return faults


def inject(world, faults):
    """Returns when the last fault has ended."""
    began = time.monotonic()
    events = [(fault.start_s + fault.seconds * ends, number, ends) for number, fault in enumerate(faults) for ends in (0, 1)]
    for at_s, number, ends in sorted(events):
        time.sleep(max(0, began + at_s - time.monotonic()))
        fault, table = faults[number], f"table ip fault{number}"
        if fault.kind == "pause":
            world.signal(fault.machine, signal.SIGCONT if ends else signal.SIGSTOP)
        elif ends:
            run("nft", f"delete {table}")
        else:
            # A machine without power sends no resets.
            rules = "".join(f"{rule} drop; " for rule in RULES.get(fault.kind, RULES["outage"]))
            rules = rules.format(ADDRESSES[fault.machine], ADDRESSES.get(fault.peer))
            run("nft", f"{table} {{ chain cut {{ type filter hook forward priority 0; {rules}}}\n}}")
        if fault.kind == "power" and ends:
            world.power_on(fault.machine)
        elif fault.kind == "power":
            world.signal(fault.machine, signal.SIGKILL)
