#!/usr/bin/env python3
"""Measures how soon a one-line change to an Express and a Flask app is live, with its build. See README.md."""

import json
import os
import pathlib
import statistics
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "suites"))
from platform_for_suites import ROOT, platform

ATOLL = str(pathlib.Path(os.environ.get("ATOLL_BIN", ROOT / "target/release/atoll")).resolve())
ROUNDS = 5
# The files of each app. `@text@` is what changes.
APPS = {
    "express": {
        "package.json": '{"scripts": {"start": "node app.js"}, "dependencies": {"express": "5"}}',
        "app.js": 'require("express")().get("/", (_, response) => response.send("@text@")).listen(process.env.PORT);\n',
    },
    "flask": {
        "requirements.txt": "flask==3.*\n",
        "app.py": 'from flask import Flask\napp = Flask(__name__)\napp.get("/")(lambda: "@text@")\n',
    },
}


def live_s(app: pathlib.Path, command: list[str], environment: dict[str, str], curl: list[str]) -> float:
    """Changes the app's text, and returns the time until the command has ended and the edge has served the text."""
    text = str(time.time())
    for name, content in APPS[app.name].items():
        (app / name).write_text(content.replace("@text@", text))
    began = time.monotonic()
    done = subprocess.run([ATOLL, *command], cwd=app, env=environment, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"{app.name}: atoll {command[0]} failed:\n{done.stderr}")
    served = subprocess.check_output(curl, text=True)
    if served != text:
        sys.exit(f"{app.name}: the edge serves {served!r} instead of {text!r}")
    return time.monotonic() - began


def main() -> None:
    idle = 'manifest = 1\napp = "suite"\n[regions]\nfra = { min = 1 }\n[service.web]\nrun = ["sleep", "9999"]\nport = false\n'
    with platform(lambda _: idle) as (folder, address, port):
        told = json.loads((folder / "data/dev.json").read_text())
        environment = {**os.environ, "ATOLL_API": told["api"], "ATOLL_TOKEN": told["token"]}
        for name in APPS:
            app, host = folder / name, f"{name}.localhost:{port}"
            app.mkdir()
            curl = ["curl", "-sSk", "--resolve", f"{host}:{address}", f"https://{host}/"]
            first = live_s(app, ["launch", "--yes"], environment, curl)
            times = [live_s(app, ["deploy"], environment, curl) for _ in range(ROUNDS)]
            print(f"{name}: the launch {first:.1f} s, a one-line change {statistics.median(times):.1f} s "
                  f"({min(times):.1f} to {max(times):.1f})", flush=True)


if __name__ == "__main__":
    main()
