"""Starts `atoll dev` with one region and one app, for a public test suite."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent


@contextlib.contextmanager
def platform(manifest, *options):
    """Deploys the app `suite`, and yields a folder, and the address and the port of its edge. `manifest` gets the folder,
    `atoll dev` the options."""
    atoll = str(pathlib.Path(os.environ.get("ATOLL_BIN", ROOT / "target/release/atoll")).resolve())
    with tempfile.TemporaryDirectory(prefix="atoll-suite-", dir="/tmp") as folder:
        folder = pathlib.Path(folder)
        environment = {**os.environ, "HOME": str(folder)}
        dev = subprocess.Popen(
            [atoll, "dev", *([] if "--regions" in options else ["--regions", "fra"]), "--https-port", "0", "--http-port", "0", "--no-context",
             "--data", str(folder / "data"), *options],
            env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            yield folder, *deployed(atoll, folder, environment, manifest(folder))
        finally:
            dev.send_signal(signal.SIGTERM)
            dev.wait(60)


def deployed(atoll, folder, environment, manifest):
    known = folder / "data/dev.json"
    until("the platform is ready", lambda: known.exists() and json.loads(known.read_text()).get("edges"))
    told = json.loads(known.read_text())
    app = folder / "app"
    app.mkdir()
    (app / "atoll.toml").write_text(manifest)
    environment = {**environment, "ATOLL_API": told["api"], "ATOLL_TOKEN": told["token"]}
    if "api_ca" in told:
        environment["ATOLL_CA"] = told["api_ca"]
    until("the suite's server is deployed",
          lambda: subprocess.run([atoll, "deploy"], cwd=app, env=environment, capture_output=True).returncode == 0)
    return told["edges"][0]["https"].rsplit(":", 1)


def until(what, holds):
    end = time.monotonic() + 120
    while not holds():
        if time.monotonic() > end:
            sys.exit(f"not within two minutes: {what}")
        time.sleep(0.5)
