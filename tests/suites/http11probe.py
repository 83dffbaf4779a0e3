#!/usr/bin/env python3
"""Sends the requests of Http11Probe, a public suite for HTTP/1.1 servers, to an edge. See README.md.

The suite is a C# program. This script reads its cases from the sources, so that it needs no .NET.
"""
import pathlib
import re
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab.suite import exit_on_signals, find_atoll
from lab.platforms import dev_platform

SUITES = ["Compliance", "Smuggling", "MalformedInput"]
EXPECTED = pathlib.Path(__file__).with_name("http11probe-expected.txt")
HOST = "suite.localhost"

APP = """import http.server, os
class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self):
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body if self.command != "HEAD" else b"")
    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = do_OPTIONS = do_PATCH = answer
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
MANIFEST = """manifest = 1
app = "suite"
[regions]
fra = { min = 1 }
[service.web]
run = ["python3", "-c", '''%s''']
public = true
"""

STRING = re.compile(r'(\$?)"((?:[^"\\]|\\.)*)"')
ESCAPE = re.compile(r'\\(?:x([0-9A-Fa-f]{1,4})|u([0-9A-Fa-f]{4})|(.))', re.DOTALL)


def unescaped(text):
    plain = {"r": "\r", "n": "\n", "t": "\t", "0": "\0", "a": "\a", "b": "\b", "v": "\v", "f": "\f"}

    def one(found):
        code = found[1] or found[2]
        return chr(int(code, 16)) if code else plain.get(found[3], found[3])
    return ESCAPE.sub(one, text)


def value(expression, names):
    """A sum of C# strings, as far as the suite needs them. Raises an error for anything else."""
    result = ""
    for part in re.split(r'\s*\+\s*(?=(?:[^"]*"[^"]*")*[^"]*$)', expression.strip()):
        string, repeated = STRING.fullmatch(part), re.fullmatch(r"new string\('(.)', ([\d_]+)\)", part)
        if string and string[1]:
            pieces = re.split(r"(\{\{|\}\}|\{[^{}]+\})", string[2])
            result += "".join(
                piece[0] if piece in ("{{", "}}") else names[piece[1:-1]] if piece.startswith("{") else unescaped(piece)
                for piece in pieces)
        elif string:
            result += unescaped(string[2])
        elif repeated:
            result += repeated[1] * int(repeated[2].replace("_", ""))
        else:
            result += names[part]
    return result


def payload(case, host):
    """The bytes that a case sends; None if it is more than one request or needs real C#."""
    names = {"ctx.HostHeader": host, "ctx.Host": host.split(":")[0]}
    factory = case.split("PayloadFactory", 1)[-1].split("Expected = new", 1)[0]
    try:
        for name, expression in re.findall(r"(?:var|const string) (\w+) =\s*(.*?);\n", factory, re.DOTALL):
            length = re.fullmatch(r"Encoding\.ASCII\.GetByteCount\((\w+)\)|(\w+)\.Length", expression)
            names[name] = str(len(names[length[1] or length[2]])) if length else value(expression, names)
        sent = re.search(r"(?:MakeRequest|Encoding\.ASCII\.GetBytes)\(\s*(.*?)\)(?:,\s*\n|;)", factory, re.DOTALL)
        return value(sent[1], names).encode("ascii", "replace")
    except (KeyError, TypeError):
        return None


def accepts(case):
    """What the suite accepts, as `accepts(status)`. The status is `close` or `timeout` without a response."""
    expected = case.split("Expected = new", 1)[1]
    text = re.search(r'Description = "([^"]*)"', expected)
    text = text[1] if text else " ".join(re.findall(r"Exact\((\d+)\)|(?:Range)(\dxx)", expected)[0])
    # Without a status, the case is about a field of a successful response.
    words = set(re.findall(r"\d\d\d|\dxx|close|timeout", text)) or {"2xx"}
    if "AllowConnectionClose = true" in expected:
        words |= {"close", "timeout"}
    if text.startswith(("!", "not ", "non-")):
        return lambda status: status not in words and f"{status[0]}xx" not in words
    return lambda status: status in words or f"{status[0]}xx" in words


def cases(checkout):
    for suite in SUITES:
        source = (checkout / f"src/Http11Probe/TestCases/Suites/{suite}Suite.cs").read_text()
        for case in re.split(r"yield return new ", source)[1:]:
            yield re.search(r'Id = "([^"]+)"', case)[1], case


def status(address, port, request):
    context = ssl._create_unverified_context()
    with socket.create_connection((address, int(port)), timeout=10) as plain:
        with context.wrap_socket(plain, server_hostname=HOST) as stream:
            stream.settimeout(3)
            response = b""
            try:
                stream.sendall(request)
                while b"\r\n" not in response or response.startswith(b"HTTP/1.1 1"):
                    # Interim responses come before the one that counts.
                    response = re.sub(rb"\AHTTP/1\.1 1.*?\r\n\r\n", b"", response, flags=re.DOTALL)
                    read = stream.recv(4096)
                    if not read:
                        return "close"
                    response += read
            except TimeoutError:
                return "timeout"
            except OSError:
                return "close"
            return response.split(b" ", 2)[1].decode()


known = {}
for line in EXPECTED.read_text().splitlines():
    name, _, why = line.partition("#")
    known[name.strip()] = why.strip()
exit_on_signals()
with dev_platform(find_atoll(), MANIFEST % APP) as platform:
    address, port = platform.edge_address()
    host, unread, asked = f"{HOST}:{port}", [], []
    for name, case in cases(pathlib.Path(sys.argv[1])):
        request = payload(case, host)
        asked.append((name, case, request)) if request is not None else unread.append(name)
    with ThreadPoolExecutor(8) as pool:
        results = list(pool.map(lambda one: status(address, port, one[2]), asked))
failed = {name: got for (name, case, _), got in zip(asked, results) if not accepts(case)(got)}
for name, got in failed.items():
    print(f"{'known' if name in known else 'NEW'}: {name} got {got}; {known.get(name, 'not expected')}")
print(f"{len(asked) - len(failed)} of {len(asked)} cases pass; {len(unread)} are sequences or real C#, and not read")
for name in sorted(known.keys() - failed.keys()):
    print(f"{name} passes now: remove it from {EXPECTED.name}")
sys.exit(not asked or bool(failed.keys() - known.keys()))
