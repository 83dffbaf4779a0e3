#!/usr/bin/env python3
"""Measures how soon a one-line change to an Express and a Flask app is live, with its build. See README.md."""

import pathlib
import statistics
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import Platform, dev_platform

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("node", "venv")
ROUNDS = 1 if SHORT else 5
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
# Naming a runtime among the packages makes the platform provide it, whatever this machine has.
APPS["express-provided"] = APPS["express"] | {
    "atoll.toml": 'manifest = 2\napp = "express-provided"\nregions.fra.min = 1\n[service.web]\nrun = ["node", "app.js"]\npublic = true\n'
    'build = { packages = ["nodejs=22"], install = "npm install", install_files = ["package.json"] }\n',
}


def live_s(app: pathlib.Path, command: list[str], platform: Platform, curl: list[str]) -> float:
    """Changes the app's text, and returns the time until the command has ended and the edge has served the text."""
    text = str(time.time())
    for name, content in APPS[app.name].items():
        (app / name).write_text(content.replace("@text@", text))
    began = time.monotonic()
    platform.cli(*command, cwd=app)
    served = subprocess.check_output(curl, text=True)
    if served != text:
        sys.exit(f"{app.name}: the edge serves {served!r} instead of {text!r}")
    return time.monotonic() - began


def main() -> None:
    with dev_platform(ATOLL) as platform:
        address, port = platform.edge_address()
        for name in APPS:
            app, host = platform.folder / name, f"{name}.localhost:{port}"
            app.mkdir()
            curl = ["curl", "-sSk", "--resolve", f"{host}:{address}", f"https://{host}/"]
            first = live_s(app, ["deploy"] if "atoll.toml" in APPS[name] else ["launch", "--yes"], platform, curl)
            times = [live_s(app, ["deploy"], platform, curl) for _ in range(ROUNDS)]
            print(f"{name}: the launch {first:.1f} s, a one-line change {statistics.median(times):.1f} s "
                  f"({min(times):.1f} to {max(times):.1f})", flush=True)


if __name__ == "__main__":
    main()
