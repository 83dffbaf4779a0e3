"""What a case works with: a folder, processes, HTTP, and one Atoll node that has all roles.

A case runs in namespaces of its own. It may use fixed ports, and need not stop what it started.
"""

import dataclasses
import http.server
import json
import os
import ssl
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar

from lab import processes
from lab.platforms import NodePlatform
from lab.processes import Failure, Process
from packages import Program

# `run` sets it for each case.
ATOLL = os.environ.get("ATOLL_BIN", "atoll")
API = "http://127.0.0.1:7400"

T = TypeVar("T")


@dataclasses.dataclass(frozen=True)
class Case:
    """`function` runs in an empty folder, with the programs first on the PATH. It fails by raising."""

    name: str
    function: Callable[[], None]
    programs: list[Program]
    timeout_s: int = 600
    # Rows of tests/needs, beyond those of every case.
    needs: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Result:
    """A command's exit status and output, or a response's status (0 without a response), body and fields."""

    status: int
    text: str
    fields: Mapping[str, str] = dataclasses.field(default_factory=dict, repr=False)

    def json(self) -> Any:
        return json.loads(self.text)


def check(what: str, holds: object, seen: object = "") -> None:
    if not holds:
        raise Failure(f"not so: {what}\n{seen}")
    print("  ok:", what, flush=True)


def until(what: str, probe: Callable[[], T | None], seconds: float = 90, seen: Callable[[], object] = str) -> T:
    """Waits until `probe` returns something true, and returns that. `seen` describes the state if it never does."""
    found = processes.until(what, probe, seconds, 0.3, seen)
    print("  ok:", what, flush=True)
    return found


def sh(command: str | list[str], stdin: str = "", must: bool = True, cwd: str = ".") -> Result:
    """Runs a command to its end. The result has both of its outputs."""
    argv = ["sh", "-c", command] if isinstance(command, str) else command
    result = processes.attempt(*argv, stdin=stdin, cwd=cwd, merge_stderr=True)
    return Result(result.returncode, processes.checked(result) if must else result.stdout)


def start(name: str, command: str, **environment: str) -> subprocess.Popen[bytes]:
    """Starts a server, whose output goes to NAME.log."""
    return Process(name, ["sh", "-c", f"exec {command}"], Path.cwd(), environment)


def stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    process.wait(90)


def log(name: str) -> str:
    return Path(f"{name}.log").read_text(errors="replace")


def write(path: str, contents: object) -> None:
    """Writes a text, or anything else as JSON."""
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(contents if isinstance(contents, str) else json.dumps(contents))


def request(url: str, body: object = None, method: str | None = None, fields: Mapping[str, str] = {}) -> Result:
    """Sends bytes, or anything else as JSON. It does not verify certificates."""
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        response = urllib.request.urlopen(urllib.request.Request(url, data, dict(fields), method=method), timeout=30,
                                          context=context)
    except urllib.error.HTTPError as error:
        response = error
    except OSError as error:
        return Result(0, str(error))
    received = {name.lower(): value for name, value in response.headers.items()}
    return Result(response.status, response.read().decode(errors="replace"), received)


def serve(address: str, port: int, respond: Callable[[http.server.BaseHTTPRequestHandler], str]) -> None:
    """An app that answers each GET with 200 and the text that `respond` returns."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            body = respond(self).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = http.server.ThreadingHTTPServer((address, port), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def certificates() -> None:
    """Writes ca.pem, and cert.pem with key.pem for localhost, 127.0.0.1 and 127.0.0.2."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    sh(f"{new} -subj /CN=ca -keyout ca.key -out ca.pem")
    sh(f"{new} -subj /CN=localhost -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE "
       "-addext subjectAltName=DNS:localhost,IP:127.0.0.1,IP:127.0.0.2 -keyout key.pem -out cert.pem")


def node(control: str = "", gateway: str = "", host: str = "", edge: str = "", more: str = "", zone: str = "localhost",
         address: str = "127.0.0.1", **environment: str) -> subprocess.Popen[bytes]:
    """Starts Atoll. The first four are lines of those sections, `more` has further ones; `address` is the edge's."""
    config = f"""
        name = "a"
        site = "fra1"
        region = "fra"
        roles = ["control", "edge", "gateway", "host"]
        data_dir = "{Path.cwd()}/data"
        drain_ms = 500
        [edge]
        http = ["{address}:80"]
        https = ["{address}:443"]
        outside_loopback = true
        {edge}
        [gateway]
        outside_loopback = true
        {gateway}
        [host]
        sandbox = "off"
        stop_instances_on_exit = true
        {host}
        [control]
        zone = "{zone}"
        regions = ["fra"]
        {control}
        [control.timing]
        min_healthy_ms = 500
        {more}
    """
    platform = NodePlatform(Path(ATOLL), Path.cwd(), Path.cwd() / "data", api=API)
    process = platform.start_control("node", config, environment, seconds=90)
    os.environ.update(platform.environment())
    until("the host is connected to control", lambda: "connected to control" in process.output())
    return process


def atoll(*args: str, stdin: str = "", must: bool = True, cwd: str = ".") -> Result:
    return sh([ATOLL, *args], stdin, must, cwd)


def deploy(app: str, services: str, *args: str, command: str = "deploy", must: bool = True) -> Result:
    """Writes APP/atoll.toml with these services, and deploys that folder."""
    write(f"{app}/atoll.toml", f'manifest = 1\napp = "{app}"\n[regions]\nfra = {{ min = 1 }}\n{services}\n')
    return atoll(command, *args, must=must, cwd=app)


def get(app: str, path: str = "/", *curl_args: str) -> Result:
    """Asks the edge for https://APP.localhost."""
    text = sh(["curl", "-sk", "-m", "15", "--resolve", f"{app}.localhost:443:127.0.0.1", "-w", "%{http_code}",
               *curl_args, f"https://{app}.localhost{path}"], must=False).text
    return Result(int(text[-3:]), text[:-3])
