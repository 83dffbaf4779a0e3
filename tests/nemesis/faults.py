"""Injects faults, and ends them."""

import signal
import time

from lab.processes import run
from layout import ADDRESSES

# What the router drops, by the addresses of the machine and of its peer. The clients' own packets are not forwarded,
# and so never dropped.
OUTAGE = ["ip saddr {0}", "ip daddr {0}"]
RULES = {
    "outage": OUTAGE,
    "one-way": ["ip saddr {0}"],
    "link": ["ip saddr {0} ip daddr {1}", "ip saddr {1} ip daddr {0}"],
    "udp": ["ip daddr {0} ip protocol udp"],
    "loss": ["ip saddr {0} numgen random mod 10 0", "ip daddr {0} numgen random mod 10 0"],
    # A machine without power sends no resets.
    "power": OUTAGE,
}


def inject(world, faults):
    """Returns when the last fault has ended."""
    began = time.monotonic()
    events = [
        (fault.start_s + fault.seconds * ends, number, ends) for number, fault in enumerate(faults) for ends in (0, 1)
    ]
    for at_s, number, ends in sorted(events):
        time.sleep(max(0, began + at_s - time.monotonic()))
        fault = faults[number]
        world.note("faults", fault.kind, fault.machine, "ends" if ends else "begins")
        (end if ends else begin)(fault, world.machines[fault.machine], f"table ip fault{number}")


def begin(fault, machine, table):
    if fault.kind in RULES:
        rules = "".join(f"{rule} drop; " for rule in RULES[fault.kind])
        rules = rules.format(ADDRESSES[fault.machine], ADDRESSES.get(fault.argument))
        run("nft", f"{table} {{ chain cut {{ type filter hook forward priority 0; {rules}}}\n}}")
    match fault.kind:
        case "pause":
            machine.signal(signal.SIGSTOP)
        case "power":
            machine.power_off()
        case "freeze":
            machine.disk.freeze(machine.process.pid)
        case "clock":
            machine.step_clock(fault.argument)


def end(fault, machine, table):
    if fault.kind in RULES:
        run("nft", f"delete {table}")
    match fault.kind:
        case "pause":
            machine.signal(signal.SIGCONT)
        case "power":
            machine.power_on()
        case "freeze":
            machine.disk.thaw()
        case "clock":
            machine.step_clock("+0")
