#!/usr/bin/env python3
"""Runs h2spec, the public suite for HTTP/2 servers, at an edge. See README.md."""
import pathlib
import re
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import suite
from lab.platforms import dev_platform

MANIFEST = """manifest = 1
app = "suite"
[regions]
fra = { min = 1 }
[service.web]
run = ["python3", "-m", "http.server", "--bind", "127.0.0.1", "$PORT"]
public = true
"""

suite.exit_on_signals()
with dev_platform(suite.find_atoll(), MANIFEST) as platform:
    address, port = platform.edge_address()
    # Not every system knows names below `localhost`: h2spec gets a file of hosts of its own.
    hosts = platform.folder / "hosts"
    hosts.write_text(f"{address} suite.localhost\n")
    command = f'mount --bind {hosts} /etc/hosts && exec "$0" --strict --tls --insecure --host suite.localhost --port {port}'
    done = subprocess.run(["unshare", "--map-root-user", "--mount", "sh", "-c", command, sys.argv[1]],
                          stdout=subprocess.PIPE, text=True, timeout=600)
print("\n".join(re.findall(r"^.*(?:×|tests,).*$", done.stdout, re.MULTILINE)) or done.stdout)
sys.exit(done.returncode or not re.search(r"tests, [1-9]\d* passed", done.stdout))
