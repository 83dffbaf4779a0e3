"""The checks of a round. Each returns lists of offenders, by the rule that they break; empty lists are passes."""

import collections
import itertools

from deploys import ROLLED_BACK, SUCCEEDED, is_broken
from load import HTTP2, HTTP3, count_by_status

# Control follows clock steps of up to 10 s at once.
CRON_EARLY_S_MAX = 15
# A catch-up run can come just before a regular one. A third is due a minute after that.
CRON_THREE_RUNS_S_MIN = 60 - CRON_EARLY_S_MAX
# Control may still rely on an instance for this long after its machine has lost its power.
POWER_CUT_UNNOTICED_S = 10


def streams(kept, kept_by_baseline, has_http3):
    """HTTP/3 is held to the baseline's HTTP/2. No fault drops the client's own packets."""
    expects_http3 = has_http3 and HTTP2 in kept_by_baseline
    return {"streams that only HAProxy kept": sorted({*kept_by_baseline, *[HTTP3] * expects_http3} - kept)}


def requests(load, since):
    assert any(request.began >= since for request in load.requests), "no request was sent after healing"
    return {"requests that must not fail": count_by_status(load.failures(since))}


def posts(load, ledger):
    executed = [identifier for _, identifier in ledger]
    assert load.acknowledged("POST"), "no POST was acknowledged"
    return {
        "acknowledged POSTs that never ran": sorted(load.acknowledged("POST") - set(executed)),
        "POSTs that ran twice": repeated(executed),
    }


def transfers(acknowledged, committed, sum_change):
    assert acknowledged, "no transfer was acknowledged"
    return {
        "acknowledged transfers that are lost": sorted(acknowledged - set(committed)),
        "transfers that were committed twice": repeated(committed),
        "changes of the sum of all accounts": [sum_change] if sum_change else [],
    }


def deploys(exit_codes, answers):
    """The last version that succeeded must serve, or a later one that is not known to be rolled back."""
    versions = list(enumerate(exit_codes))
    succeeded = [version for version, code in versions if code == SUCCEEDED]
    allowed = [str(version) for version, code in versions[succeeded[-1] :] if code != ROLLED_BACK]
    return {
        "wrong answers of the deployed app": [
            f"status {status} and version {version} after deploy {len(versions) - 1}, not {' or '.join(allowed)}"
            for status, version in answers
            if status != 200 or version not in allowed
        ],
        "broken versions whose deploy succeeded": [version for version in succeeded if is_broken(version)],
    }


def singleton(ledger):
    assert ledger, "the singleton has not run"
    turns = (process for process, _ in itertools.groupby(process for _, process in ledger))
    return {"singletons that ran beside another": repeated(turns)}


def cron(ledger, due_s):
    """`due_s` has the scheduled time of each job that control has listed. The ledger has the true times."""
    runs = [(float(at_s), job) for at_s, job in ledger]
    listed = {job: at_s for at_s, job in runs if job in due_s}
    assert listed or not runs, "control lists none of the cron jobs that ran"
    return {
        "cron jobs that were started twice": repeated(job for _, job in runs),
        "scheduled times that ran twice": repeated(due_s[job] for job in listed),
        "cron jobs that ran before their time": [
            job for job, at_s in listed.items() if at_s < due_s[job] - CRON_EARLY_S_MAX
        ],
        "cron jobs that ran in a burst": [
            job
            for (first_s, _), (third_s, job) in zip(runs, runs[2:], strict=False)
            if third_s - first_s < CRON_THREE_RUNS_S_MIN
        ],
    }


def replacements(ledger, fault_ledger):
    """Whenever a program that was ready gets SIGTERM, another one of its service must be ready."""
    power_cuts = [
        (float(at_s), machine) for at_s, kind, machine, edge in fault_ledger if (kind, edge) == ("power", "begins")
    ]
    ready, offenders = {}, []
    for time_text, event, service, host, process in ledger:
        at_s = float(time_text)
        if event == "ready":
            ready[process] = (service, host, at_s)
        elif event == "sigterm" and ready.pop(process, None):
            others = [(other_host, since_s) for other, other_host, since_s in ready.values() if other == service]
            if all(
                any(
                    machine == other_host and since_s < cut_s < at_s - POWER_CUT_UNNOTICED_S
                    for cut_s, machine in power_cuts
                )
                for other_host, since_s in others
            ):
                offenders.append(f"{service} on {host} at {time_text}")
    assert any(event == "ready" for _, event, *_ in ledger), "no instance has become ready"
    return {"healthy instances that were stopped without a replacement": offenders}


def no_starts(ledger, since_s):
    return {
        "replacements for instances whose host returned in time": [
            f"{service} on {host} at {at_s}"
            for at_s, event, service, host, _ in ledger
            if event == "start" and service.startswith("load/") and float(at_s) > since_s
        ]
    }


def repeated(values):
    return [value for value, count in collections.Counter(values).items() if count > 1]
