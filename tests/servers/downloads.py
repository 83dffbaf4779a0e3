"""The rig's stand-in for conda-forge, PyPI and Docker Hub: serves packages and the tests' images from the cache."""

import hashlib
import json
import platform
import re
import shutil
import ssl
import sys
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from lab import processes, suite


def builder_packages() -> Path:
    """Downloads the packages that `atoll setup` pins, once."""
    folder = suite.cache_folder() / "downloads"
    folder.mkdir(parents=True, exist_ok=True)
    for url, sha256 in re.findall(r" (https://\S+) (\S+)", (suite.ROOT / "infra/package/builder.lock").read_text()):
        file = folder / Path(url).name
        if not file.exists() or hashlib.sha256(file.read_bytes()).hexdigest() != sha256:
            with urllib.request.urlopen(url, timeout=120) as response:
                file.write_bytes(response.read())
    return folder


def add_wheels(requirements: Path) -> None:
    """Downloads an app's dependencies for the Python of the tests' image."""
    platforms = [f"--platform=manylinux{version}_{platform.machine()}" for version in ("2014", "_2_28")]
    options = ["--quiet", "--only-binary=:all:", "--python-version=3.11", *platforms, "--dest", builder_packages()]
    processes.run(suite.TOOLS, "clients", "--", suite.ROOT / "target/clients/bin/pip", "download", *options, "-r", requirements)


def images() -> Path:
    """The storage of the registry that the system tests fill from tests/images."""
    return suite.cache_folder() / "images/registry/docker/registry/v2"


class Handler(BaseHTTPRequestHandler):
    packages: Path
    registry: Path

    def file(self) -> Path:
        if not (match := re.fullmatch(r"/v2/([\w/-]+)/(?:manifests|blobs)/([\w.:-]+)", self.path)):
            return Path("/dev/null") if self.path == "/v2/" else self.packages / Path(self.path).name
        # Each image has one tag, which stands for all.
        tags = [] if ":" in match[2] else list(self.registry.glob(f"repositories/{match[1]}/_manifests/tags/*/current/link"))
        digest = (tags[0].read_text() if tags else match[2]).removeprefix("sha256:")
        return self.registry / "blobs/sha256" / digest[:2] / digest / "data"

    def do_GET(self) -> None:
        if self.path == "/":
            return self.list_wheels()
        if not (file := self.file()).exists():
            return self.send_error(404)
        self.send_response(200)
        self.send_header("Content-Length", str(file.stat().st_size))
        if "/manifests/" in self.path:
            self.send_header("Content-Type", json.loads(file.read_text())["mediaType"])
            self.send_header("Docker-Content-Digest", f"sha256:{file.parent.name}")
        self.end_headers()
        if self.command == "GET":
            with file.open("rb") as contents:
                shutil.copyfileobj(contents, self.wfile)

    def list_wheels(self) -> None:
        page = "".join(f'<a href="{file.name}"></a>' for file in self.packages.glob("*.whl")).encode()
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(page)))
        self.end_headers()
        self.wfile.write(page)

    do_HEAD = do_GET


if __name__ == "__main__":
    keys, Handler.packages, Handler.registry = map(Path, sys.argv[2:])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(keys / "api.pem", keys / "api.key")
    server = ThreadingHTTPServer((sys.argv[1], 443), Handler, bind_and_activate=False)
    # `server_bind` would ask DNS for the address's name.
    server.socket.bind(server.server_address)
    server.server_activate()
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()
