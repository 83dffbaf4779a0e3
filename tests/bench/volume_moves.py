#!/usr/bin/env python3
"""Measures how long a client waits while a volume of 1 GiB moves to another host. See README.md."""

import json
import os
import pathlib
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare()
FILES = 256 if SHORT else 8192
# `/fill/N` makes N rows of 4 KiB, and files for the rest of the GiB. Any other request changes a row, and counts.
SERVER = f"""
import http.server, os, random, sqlite3
os.chdir(os.environ["VOLUME_DATA"])
db = sqlite3.connect("db")
db.executescript("create table if not exists rows (data); create table if not exists writes (at)")
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/fill/"):
            rows = int(self.path[6:])
            db.executemany("insert into rows values (?)", ((os.urandom(4000),) for _ in range(rows)))
            for number in range({FILES} - rows // 32):
                open(f"file-{{number}}", "wb").write(os.urandom(128 << 10))
        last = db.execute("select max(rowid) from rows").fetchone()[0]
        db.execute("update rows set data = ? where rowid = ?", (os.urandom(4000), random.randint(1, last)))
        count = db.execute("insert into writes values (0)").lastrowid
        db.commit()
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\nCache-Control: no-store\\r\\n\\r\\n%d" % count)
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
MANIFEST = f"""manifest = 1
app = "suite"
regions.fra.min = 1
[service.web]
run = ["python3", "-c", {json.dumps(SERVER)}]
files = []
public = true
timeout.headers = "5m"
volume = [{{ name = "data" }}]
"""


def measure(name: str, rows: int) -> None:
    with dev_platform(ATOLL, MANIFEST, "--regions", "fra,was") as platform:
        address, port = platform.edge_address()
        environment = {**os.environ, **platform.environment()}
        host = f"suite.localhost:{port}"

        def write(path: str) -> int:
            return int(subprocess.check_output(["curl", "-sSfk", "--resolve", f"{host}:{address}", f"https://{host}{path}"]))

        count = write(f"/fill/{rows}")
        [volumes] = platform.query("volumes")
        for region in ["was", "fra", "was"]:
            command = [ATOLL, "volumes", "move", volumes["id"], "--to", region, "-o", "json"]
            move = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            began, waits = time.monotonic(), []
            while move.poll() is None:
                asked, count = time.monotonic(), count + 1
                if write("/") != count:
                    sys.exit("a write was lost")
                waits.append(time.monotonic() - asked)
            moved = json.loads(move.communicate()[0])
            if moved["state"] != "done":
                sys.exit(f"the move failed: {moved['failure']}")
            print(f"{name}: {moved['total_bytes'] >> 20} MiB in {time.monotonic() - began:.0f} s, under {len(waits)} writes; "
                  f"the longest took {max(waits):.1f} s, and control saw a pause of {moved['pause_ms'] / 1000:.1f} s", flush=True)


if __name__ == "__main__":
    measure("one file", 32 * FILES)
    measure(f"{FILES:,} files", 1)
