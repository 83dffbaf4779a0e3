"""The rows of the table."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Row:
    scenario: str
    label: str
    figure: str = "cpu_us.total"
    unit: str = "µs"
    # Whether it is a cost of the same work for all, so that a ratio to a peer means something.
    comparable: bool = True


PER_GIB = ("cpu_s_per_gib.total", "s/GiB")

ROWS = [
    Row("chain-h2", "three hops, HTTP/2, 200 in flight"),
    Row("chain-h2", "the edge's peak RSS under that load", "peak_rss_mib.edge", "MiB"),
    Row("chain-h1", "three hops, HTTP/1.1"),
    Row("browser", "three hops, a browser's fields, mixed sizes"),
    Row("chain-h2-lat", "three hops, one request in flight"),
    Row("chain-h2-lat", "its median latency", "latency_ms.p50", "ms"),
    Row("proxy-h1", "plain HTTP/1.1: one hop of a peer, three of Atoll", comparable=False),
    Row("cache-hit-1k", "cache hit, 1 KiB"),
    Row("cache-hit-100k", "cache hit, 100 KiB"),
    Row("download", "download", *PER_GIB),
    Row("tls-handshakes", "TLS handshake"),
    Row("h3-hit", "HTTP/3 cache hit, 1 KiB"),
    Row("h3-download", "HTTP/3 download", *PER_GIB),
    Row("mesh-http", "sidecar to sidecar, HTTP"),
    Row("mesh-grpc", "sidecar to sidecar, gRPC"),
    Row("tcp-redis", "TCP, a Redis command"),
    Row("tcp-bulk", "TCP, bulk", *PER_GIB),
    Row("websocket-echo", "WebSocket echo"),
    Row("waf", "an edge with the Core Rule Set"),
    Row("websocket-idle", "an idle WebSocket, at the edge", "connection_kib.edge", "KiB"),
    Row("websocket-idle", "an idle WebSocket, at all hops", "connection_kib.total", "KiB"),
    Row("idle-conns", "an idle HTTP/2 connection", "connection_kib.total", "KiB"),
    Row("slow-reader", "a slow reader, at all hops", "rss_growth_mib.total", "MiB"),
    Row("changes", "p99.9 during deploys and certificate changes", "latency_ms.p999", "ms"),
    Row("changes", "requests that failed meanwhile", "failed_requests", "", comparable=False),
    Row("two-workers", "two workers: throughput of three hops", "rps", "×", comparable=False),
    Row("two-workers", "two workers: the edge's capacity", "capacity_rps.edge", "×", comparable=False),
    Row("two-workers", "two workers: the gateway's capacity", "capacity_rps.gateway", "×", comparable=False),
    Row("two-workers-hit", "two workers: throughput of cache hits", "rps", "×", comparable=False),
    Row("two-workers-hit", "two workers: capacity for cache hits", "capacity_rps.edge", "×", comparable=False),
]
