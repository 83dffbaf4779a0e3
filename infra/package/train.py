#!/usr/bin/env python3
"""Runs instrumented programs under mixed traffic, and makes a profile for the compiler of what they have counted.

    train.py FOLDER PROFILE

`optimize` calls this. ATOLL_BIN names the program, which writes its counts to FOLDER, and LLVM_PROFDATA LLVM's tool.
"""
import asyncio
import os
import pathlib
import subprocess
import sys

sys.dont_write_bytecode = True
HERE = pathlib.Path(__file__).resolve()
sys.path.insert(0, str(HERE.parents[2] / "tests"))
from lab import suite  # noqa: E402
from lab.platforms import dev_platform  # noqa: E402

# The compiler makes a function that seldom ran small and slow. One that is not in the profile is optimized as usual, which
# is right for all that this traffic does not stand for: control, gossip, HTTP/3, the firewall.
COUNT_MIN = 1000
MANIFEST = f"""manifest = 1
app = "suite"
[regions]
fra = {{ min = 1 }}
[service.web]
run = ["{sys.executable}", "{HERE}", "app"]
public = true
"""
BROWSER = [f"-H{field}" for field in (
    "user-agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    "accept-language: en-US,en;q=0.5",
    "accept-encoding: gzip, deflate, br, zstd",
    "referer: https://suite.localhost/",
    "cookie: session=6f1c2a9e4b7d4c0e; theme=dark",
    "sec-fetch-mode: navigate",
    "x-app-version: 3.1",
)]
DYNAMIC = ["/2000", "/users/7/300?fields=name", "/private/900", "/chunked/3000"]
STORED = ["/stored/700", "/stored/app/3000?v=2", "/stored/text/6000"]


def loads(upload):
    """The number of requests, the options of h2load, and the paths, of each load."""
    for protocol in (["-c16", "-m12"], ["--h1", "-c48"]):
        for fields in ([], BROWSER):
            yield 30_000, protocol + fields, DYNAMIC
            yield 20_000, protocol + fields, STORED
        yield 5_000, protocol + ["-d", str(upload)], ["/200"]
        yield 3_000, protocol + ['-Hif-none-match: "1"'], STORED
        yield 3_000, protocol, ["/stored/90000", "/60000"]
    for protocol in ([], ["--h1"]):
        yield 5_000, protocol + ["-c1"], DYNAMIC + STORED
        yield 20, protocol + ["-c2"], ["/20000000"]
        for _ in range(5):
            yield 200, protocol + ["-c200"], STORED


class App(asyncio.Protocol):
    """Sends as many bytes as the path ends with. Its other segments say how."""

    def connection_made(self, transport):
        self.transport, self.read, self.content_left = transport, b"", 0

    def data_received(self, data):
        skipped = min(self.content_left, len(data))
        self.content_left -= skipped
        head, is_whole, rest = (self.read + data[skipped:]).partition(b"\r\n\r\n")
        self.read = b"" if is_whole else head
        if is_whole:
            self.content_left = int(head.partition(b"content-length: ")[2].partition(b"\r")[0] or 0) - len(rest)
            self.respond(*head.split(b" ")[1].partition(b"?")[0].split(b"/"))

    def respond(self, *segments):
        content = b"x" * int(segments[-1] or 0)
        fields = [b"HTTP/1.1 200 OK", b"Server: app", b"Date: Thu, 01 Jan 2026 00:00:00 GMT", b'ETag: "1"', b"Connection: keep-alive"]
        fields.append(b"Content-Type: text/html" if b"text" in segments else b"Content-Type: application/octet-stream")
        if b"stored" in segments:
            fields.append(b"Cache-Control: public, max-age=2000000000")
        if b"private" in segments:
            fields += [b"Cache-Control: private", b"Set-Cookie: seen=1; Path=/"]
        if b"chunked" in segments:
            fields.append(b"Transfer-Encoding: chunked")
            content = b"%x\r\n%b\r\n0\r\n\r\n" % (len(content), content)
        else:
            fields.append(b"Content-Length: %d" % len(content))
        self.transport.write(b"\r\n".join([*fields, b"", content]))


async def serve():
    server = await asyncio.get_running_loop().create_server(App, "127.0.0.1", int(os.environ["PORT"]), backlog=1024)
    await server.serve_forever()


def send_traffic():
    suite.exit_on_signals()
    with dev_platform(suite.find_atoll("release"), MANIFEST) as platform:
        address, port = platform.edge_address()
        upload = platform.folder / "upload"
        upload.write_bytes(b"x" * 3000)
        for count, options, paths in loads(upload):
            urls = [f"https://suite.localhost:{port}{path}" for path in paths]
            command = ["h2load", f"-n{count}", f"--connect-to={address}:{port}", *options, *urls]
            said = subprocess.run(command, check=True, capture_output=True, text=True, timeout=300).stdout
            if f" {count} succeeded" not in said:
                sys.exit(f"requests have failed, so the profile would be of errors: {' '.join(command)}\n{said}")


def is_kept(record):
    """Whether a record of LLVM's text format is its header, or that of a function which ran often."""
    counts = record.partition("# Counter Values:")[2].partition("#")[0].split()
    return record.startswith("# IR level") or any(int(count) >= COUNT_MIN for count in counts)


def merge(folder, profile):
    tool, text = os.environ["LLVM_PROFDATA"], folder / "all.txt"
    subprocess.run([tool, "merge", "--sparse", "--text", "-o", text, *folder.glob("*.profraw")], check=True)
    kept = [record for record in text.read_text().split("\n\n") if is_kept(record)]
    for crate in ("atoll_edge", "atoll_core_gateway", "atoll_sidecar"):
        if not any(crate in record for record in kept):
            sys.exit(f"nothing was counted in {crate}: its process was killed, or may not write to {folder}")
    text.write_text("\n\n".join(kept) + "\n")
    subprocess.run([tool, "merge", "-o", profile, text], check=True)


if __name__ == "__main__":
    if sys.argv[1:] == ["app"]:
        asyncio.run(serve())
    elif len(sys.argv) == 3:
        send_traffic()
        merge(pathlib.Path(sys.argv[1]), sys.argv[2])
    else:
        sys.exit(__doc__)
