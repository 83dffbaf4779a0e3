"""The apps behind the proxies. The harness starts them for peers, and Atoll's host for Atoll, by the same command."""

import os
import socket
import sys
from dataclasses import dataclass
from pathlib import Path

from .content import BROWSER_FIELDS, JSON_BODY
from .support import BENCH, find, render

ENVIRONMENT = {"PYTHONPATH": f"{BENCH}:{BENCH.parent}", "PATH": os.environ["PATH"], "PYTHONDONTWRITEBYTECODE": "1"}


@dataclass
class App:
    kind: str
    parent: Path
    content: Path
    revision: int = 1

    @property
    def folder(self) -> Path:
        return self.parent / f"{self.kind}-{self.revision}"

    def command(self, port: object) -> list[str]:
        arguments = (self.kind, self.parent, self.content, self.revision, port)
        return [sys.executable, "-m", "compare.apps", *map(str, arguments)]

    def pid(self) -> int:
        return int((self.folder / "pid").read_text())

    def requests(self) -> int:
        """The requests that nginx has received."""
        with socket.socket(socket.AF_UNIX) as client:
            client.settimeout(10)
            client.connect(str(self.folder / "status.sock"))
            client.sendall(b"GET / HTTP/1.0\r\n\r\n")
            return int(find(r"\n\s*\d+ \d+ (\d+)", client.makefile().read())[1])

    def execute(self, port: str) -> None:
        self.folder.mkdir(exist_ok=True)
        os.chdir(self.folder)
        Path("pid").write_text(str(os.getpid()))
        Path("instance").write_text(os.environ.get("ATOLL_INSTANCE", ""))
        command = SERVERS[self.kind](self, port)
        os.execvp(command[0], command)


def nginx(app: App, port: str) -> list[str]:
    # A cache may normalize Accept-Encoding.
    fields = {name: value for name, value in BROWSER_FIELDS.items() if name != "accept-encoding"}
    variables = {
        "PORT": port, "CONTENT": app.content, "REVISION": app.revision, "JSON_BODY": JSON_BODY,
        "RECEIVED_FIELDS": "|".join("$http_" + name.replace("-", "_") for name in fields),
        "BROWSER_FIELDS": "|".join(fields.values()),
    }
    Path("nginx.conf").write_text(render((BENCH / "compare/app.conf").read_text(), variables))
    return ["nginx", "-e", "stderr", "-p", str(app.folder), "-c", "nginx.conf"]


def nghttpd(app: App, port: str) -> list[str]:
    Path("mime.types").write_text("application/grpc grpc\n")
    return ["nghttpd", "--no-tls", "--address=127.0.0.1", f"--htdocs={app.content}", "--mime-types-file=mime.types",
            "--no-content-length", "--trailer=grpc-status: 0", port]


def redis(_app: App, port: str) -> list[str]:
    # Protected mode refuses 127.0.0.6, from which Atoll's public ports connect.
    return ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", "--protected-mode", "no"]


def websocket(_app: App, port: str) -> list[str]:
    return [sys.executable, "-m", "compare.websocket_app", port]


# "bulk" is nginx too, but proxies treat it as TCP.
SERVERS = {"web": nginx, "bulk": nginx, "grpc": nghttpd, "redis": redis, "websocket": websocket}

if __name__ == "__main__":
    kind, parent, content, revision, port = sys.argv[1:]
    App(kind, Path(parent), Path(content), int(revision)).execute(port)
