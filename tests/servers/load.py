#!/usr/bin/env python3
"""Reads and writes at each edge in edges.json, each request on a new connection. Runs in the namespace `inet`."""

import http.client
import json
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor

from rig import SHARE, WORK

NAME = "shop.apps.example.com"
EDGES = WORK / "edges.json"
LOG = WORK / "load.jsonl"
ROUNDS_PER_SECOND = 2
SECONDS_MAX = 4 * 3600


def request(context, address, method, path):
    connection = http.client.HTTPConnection(NAME)
    with context.wrap_socket(socket.create_connection((address, 443), timeout=10), server_hostname=NAME) as stream:
        connection.sock = stream
        connection.request(method, path)
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"{response.status} {response.getheader('proxy-status') or response.read(80)!r}")


def record(context, log, edge, address, path):
    began, error = time.time(), None
    try:
        request(context, address, "GET" if path == "/" else "POST", path)
    except (OSError, http.client.HTTPException) as failure:
        error = f"{type(failure).__name__}: {failure}"[:120]
    log.write(json.dumps({"at": began, "edge": edge, "path": path, "error": error}) + "\n")


def results(since=0.0):
    lines = LOG.read_text().splitlines(keepends=True) if LOG.exists() else []
    return [row for row in (json.loads(line) for line in lines if line.endswith("\n")) if row["at"] >= since]


def set_edges(edges):
    EDGES.with_suffix(".new").write_text(json.dumps(edges))
    EDGES.with_suffix(".new").rename(EDGES)


def main():
    context = ssl.create_default_context(cafile=SHARE / "acme-root.pem")
    with open(LOG, "a", buffering=1) as log, ThreadPoolExecutor(150) as pool:
        for turn in range(SECONDS_MAX * ROUNDS_PER_SECOND):
            for edge, address in json.loads(EDGES.read_text()).items():
                for path in "/", f"/write/{edge}{turn}":
                    pool.submit(record, context, log, edge, address, path)
            time.sleep(1 / ROUNDS_PER_SECOND)


if __name__ == "__main__":
    main()
