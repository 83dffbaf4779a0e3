#!/usr/bin/env python3
"""Runs the public suite of HTTP cache tests at a platform of one region. See README.md."""
import json
import os
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import suite
from lab.platforms import dev_platform

HERE = pathlib.Path(__file__).resolve().parent
MANIFEST = """manifest = 1
app = "suite"
[regions]
fra = {{ min = 1 }}
[service.web]
run = ["sh", "-c", "cd {checkout} && exec env npm_config_protocol=http npm_config_port=$PORT npm_config_pidfile={folder}/suite.pid node test-engine/server/server.mjs"]
public = true
"""
# Says of each test what kind it is, and whether it passed.
JUDGE = """
import tests from '%(checkout)s/tests/index.mjs'
import fs from 'fs'
const results = JSON.parse(fs.readFileSync('%(results)s'))
for (const suite of tests) for (const test of suite.tests) if (!test.browser_only)
  console.log(JSON.stringify([test.id, test.kind || 'required', results[test.id] === true]))
"""


def main():
    checkout = pathlib.Path(sys.argv[1]).resolve()
    suite.exit_on_signals()
    with dev_platform(suite.find_atoll()) as platform:
        platform.deploy(MANIFEST.format(checkout=checkout, folder=platform.folder))
        rows = run(checkout, platform.folder, *platform.edge_address())
    judge(rows)


def run(checkout, folder, address, port):
    base = f"https://suite.localhost:{port}"
    # Not every system knows names below `localhost`.
    names = folder / "names.cjs"
    names.write_text(f"""const dns = require('dns')
const lookup = dns.lookup
dns.lookup = (name, ...rest) => lookup(name === 'suite.localhost' ? '{address}' : name, ...rest)
""")
    client = {**os.environ, "npm_config_base": base, "NODE_OPTIONS": f"--require={names}", "npm_package_config_id": "", "NODE_TLS_REJECT_UNAUTHORIZED": "0"}
    done = subprocess.run(["node", "--no-warnings", "test-engine/cli.mjs"], cwd=checkout, env=client,
                          stdout=subprocess.PIPE, timeout=1800, check=True)
    results = folder / "results.json"
    results.write_bytes(done.stdout[done.stdout.index(b"{"):])
    script = folder / "judge.mjs"
    script.write_text(JUDGE % {"checkout": checkout, "results": results})
    lines = subprocess.run(["node", str(script)], stdout=subprocess.PIPE, check=True).stdout.splitlines()
    return [json.loads(line) for line in lines]


def judge(rows):
    lines = [line.split("#")[0].strip() for line in (HERE / "cache-expected.txt").read_text().splitlines()]
    expected = {line for line in lines if line}
    failed = {}
    for kind in ["required", "optimal"]:
        of_kind = [row for row in rows if row[1] == kind]
        failed[kind] = {row[0] for row in of_kind if not row[2]}
        print(f"{kind}: {len(of_kind) - len(failed[kind])} of {len(of_kind)}")
    for test in sorted(failed["required"] | failed["optimal"]):
        print(f"  {'' if test in expected else 'NEW '}{test}")
    sys.exit(not rows or bool((failed["required"] | failed["optimal"]) - expected))


main()
