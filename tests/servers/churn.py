#!/usr/bin/env python3
"""Deploys so many times, as fast as control takes it. Runs on a control node.

Each deploy replaces a service that has no instances, and so leaves what any deploy leaves: an audit entry, a response
for its idempotency key, and deletions in gossip.
"""

import http.client
import json
import ssl
import sys
import time
from pathlib import Path

DATA = Path("/var/lib/atoll/node")
# So many that a deploy has ended before its app gets the next one.
APPS = 25
SERVICE = {
    "run": ["true"], "working_dir": "/", "env": {}, "labels": {}, "protocol": "http", "public": False, "drain_ms": 0,
    "checks": [], "regions": {"fra": {"min": 0, "max": 1}},
}  # fmt: skip


def main() -> None:
    api = http.client.HTTPSConnection("localhost", 7400, timeout=60, context=ssl.create_default_context(cafile=DATA / "identity/roots.pem"))
    token = (DATA / "admin-token").read_text().strip()
    for turn in range(int(sys.argv[1])):
        app, name = f"churn-{turn % APPS}", f"s{time.time_ns()}"
        fields = {"Authorization": f"Bearer {token}", "Idempotency-Key": name}
        api.request("PUT", f"/v1/apps/{app}", json.dumps({"app": app, "services": {name: SERVICE}}), fields)
        response = api.getresponse()
        body = response.read()
        if response.status != 202:
            sys.exit(f"churn: {response.status} {body!r}")


if __name__ == "__main__":
    main()
