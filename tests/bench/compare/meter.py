"""Measures what each hop uses while a load runs."""

import time

from lab import procfs


class Meter:
    """A context manager around the measured part of a load."""

    def __init__(self, hops: dict[str, list[int]]):
        self.hops = hops

    def __enter__(self) -> None:
        for pids in self.hops.values():
            procfs.reset_peak_rss(pids)
        self.rss_before_mib = self.by_hop(procfs.memory_mib)
        self.threads_before = self.by_hop(procfs.cpu_s_by_thread)
        self.cpu_before_s = self.by_hop(procfs.cpu_s)
        self.began = time.monotonic()

    def __exit__(self, *_) -> None:
        self.seconds = time.monotonic() - self.began
        self.cpu_s = {hop: now - self.cpu_before_s[hop] for hop, now in self.by_hop(procfs.cpu_s).items()}
        self.thread_cpu_s = {
            hop: [now - self.threads_before[hop].get(thread, 0) for thread, now in threads.items()]
            for hop, threads in self.by_hop(procfs.cpu_s_by_thread).items()
        }
        self.rss_mib = self.by_hop(procfs.memory_mib)
        self.peak_rss_mib = self.by_hop(lambda pids: procfs.memory_mib(pids, "VmHWM"))

    def by_hop(self, read) -> dict:
        return {hop: read(pids) for hop, pids in self.hops.items()}

    def per_request(self, requests: int) -> dict:
        return {
            "requests": requests,
            "rps": requests / self.seconds,
            "cpu_us": with_total({hop: cpu * 1e6 / requests for hop, cpu in self.cpu_s.items()}),
            # What a hop could serve if each of its threads had a core.
            "capacity_rps": {hop: requests / max(cpu) for hop, cpu in self.thread_cpu_s.items() if any(cpu)},
        }

    def per_byte(self, size: int) -> dict:
        return {
            "mb_per_s": size / 1e6 / self.seconds,
            "cpu_s_per_gib": with_total({hop: cpu * 2**30 / size for hop, cpu in self.cpu_s.items()}),
        }

    def per_connection(self, connections: int) -> dict:
        growth = {hop: (rss - self.rss_before_mib[hop]) * 1024 / connections for hop, rss in self.rss_mib.items()}
        return {"connections": connections, "connection_kib": with_total(growth)}

    def peak_growth(self) -> dict:
        growth = {hop: peak - self.rss_before_mib[hop] for hop, peak in self.peak_rss_mib.items()}
        return {"rss_growth_mib": with_total(growth)}


def with_total(by_hop: dict[str, float]) -> dict[str, float]:
    return {"total": sum(by_hop.values()), **by_hop}


def percentiles(latencies_ms: list[float]) -> dict:
    ordered = sorted(latencies_ms)
    shares = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "p999": 0.999}
    return {"latency_ms": {name: ordered[int(len(ordered) * share)] for name, share in shares.items()}}
