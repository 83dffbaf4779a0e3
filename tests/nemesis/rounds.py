"""Runs rounds on one platform: starts the load, injects a schedule, waits for the healing, reports and checks."""

import time

import baseline
import checks
import database
import mistakes
from deploys import Deploys
from faults import inject
from lab.processes import until
from layout import HTTP_PORT, POSTGRES_PORT
from load import Load, count_by_status

# From this long after a fault, requests must succeed; longer if its machine boots.
HEALED_S, BOOTED_S, WATCHED_S = 5, 30, 3
# Two scheduled times, because one can be skipped while control learns that the previous job has ended.
CRON_RESUMES_S = 130
OFFENDERS_SHOWN = 8


class Rounds:
    def __init__(self, world):
        self.world, self.deploys = world, None
        # The ledgers and the database span all rounds, and so do these.
        self.cron_due_s: dict[str, int] = {}
        self.transfers: set[str] = set()
        self.reported: set[tuple[str, object]] = set()
        if world.is_full:
            database.create_tables()
            self.deploys = Deploys(world)

    def run(self, schedule, is_last):
        """Returns the violations."""
        print(f"{schedule.name}:", *schedule.faults, flush=True)
        placement = until("the platform is whole", self.world.placement, seen=self.world.describe)
        print("    placed  ", ", ".join(f"{what} on {machine}" for what, machine in placement.items()), flush=True)
        of_round = mistakes.make(self.world) if self.world.is_full else {}
        faults, began_s = [fault.resolve(placement) for fault in schedule.faults], time.time()
        loads = atoll, haproxy = self.start_loads(placement)
        inject(self.world, faults)
        healed = time.monotonic()
        recovered = healed + recovery_s(faults)
        try:
            self.wait_for_recovery(loads, recovered)
        finally:
            kept = self.finish_loads(loads, healed)
        if any(fault.kind == "clock" for fault in faults):
            self.wait_for_cron(since_s=time.time() - (time.monotonic() - recovered))
        elif is_last:
            # A run that is shorter than a minute would leave the checks of cron without data.
            self.wait_for_cron()

        of_round |= checks.streams(kept[0], kept[1], self.world.is_full)
        of_round |= checks.requests(atoll, 0 if schedule.is_lossless else recovered)
        if schedule.keeps_instances:
            of_round |= checks.no_starts(self.world.ledger("instances"), began_s)
        return describe(of_round | self.unreported(self.check_history(atoll)))

    def start_loads(self, placement):
        postgres_ports = (
            (POSTGRES_PORT, baseline.POSTGRES_PORTS[placement["db"]]) if "db" in placement else (None, None)
        )
        loads = Load(HTTP_PORT, postgres_ports[0]), Load(baseline.HTTP_PORTS[placement["web"]], postgres_ports[1])
        if self.deploys:
            self.deploys.start()
        return loads

    def wait_for_recovery(self, loads, recovered):
        for load in loads:
            load.healed.set()
        if self.deploys:
            self.deploys.stop.set()
        until(
            "the platform is whole",
            lambda: time.monotonic() > recovered + WATCHED_S and self.is_settled(),
            180,
            interval_s=1,
            seen=self.world.describe,
        )

    def is_settled(self):
        return (not self.deploys or self.deploys.is_settled()) and self.world.placement()

    def finish_loads(self, loads, healed):
        """Prints their results, and returns the streams that each has kept."""
        kept = [load.survivors() for load in loads]
        for name, load, streams in zip(("Atoll", "HAProxy"), loads, kept, strict=True):
            load.finish()
            print(f"    {name:8}", summary(load, streams, healed), flush=True)
        if self.deploys:
            print("    deploys ", self.deploys.summary(), flush=True)
        return kept

    def wait_for_cron(self, since_s=0.0):
        until(
            "the cron job runs",
            lambda: any(float(at_s) >= since_s for at_s, _ in self.world.ledger("cron")),
            CRON_RESUMES_S,
            seen=lambda: self.world.describe("jobs"),
        )

    def check_history(self, load):
        ledger, cron_runs = self.world.ledger, self.world.ledger("cron")
        # Control keeps only the last 20 jobs.
        jobs = self.world.platform.query("jobs", "load")
        self.cron_due_s |= {job["id"]: job["due_ms"] // 1000 for job in jobs}
        found = checks.posts(load, ledger("posts")) | checks.singleton(ledger("singleton"))
        found |= checks.cron(cron_runs, self.cron_due_s) | checks.replacements(ledger("instances"), ledger("faults"))
        if self.deploys:
            self.transfers |= load.acknowledged("transfer")
            found |= checks.transfers(self.transfers, *database.read_back())
            found |= checks.deploys(self.deploys.exit_codes, self.deploys.answers())
        return found

    def unreported(self, found):
        """An offender fails only the round in which it first appears."""
        new = {
            rule: [one for one in offenders if (rule, one) not in self.reported] for rule, offenders in found.items()
        }
        self.reported |= {(rule, one) for rule, offenders in new.items() for one in offenders}
        return new


def recovery_s(faults):
    """The time from the end of the last fault until requests must succeed."""
    recovered_s = max(fault.end_s + (BOOTED_S if fault.kind == "power" else HEALED_S) for fault in faults)
    return recovered_s - max(fault.end_s for fault in faults)


def summary(load, kept, healed):
    failures = load.failures()
    slowest_s = max((request.ended - request.began for request in load.requests if request.status), default=0)
    text = f"kept {len(kept)} of {len(load.streams)} streams; slowest answer {slowest_s:.1f} s; "
    text += f"failed {len(failures)} of {len(load.requests)} requests"
    if failures:
        last_s = max(request.ended for request in failures) - healed
        text += f" ({', '.join(count_by_status(failures))}), "
        text += f"the last {abs(last_s):.1f} s {'after' if last_s > 0 else 'before'} healing"
    return text


def describe(found):
    return [
        f"{rule} ({len(offenders)}): {', '.join(map(str, offenders[:OFFENDERS_SHOWN]))}"
        for rule, offenders in found.items()
        if offenders
    ]
