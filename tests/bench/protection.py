#!/usr/bin/env python3
"""Measures what each protection costs an edge, and how soon a denial holds. See docs/explanation/performance.md."""
import base64
import http.server
import ipaddress
import json
import os
import pathlib
import statistics
import subprocess
import sys
import threading
import time
import urllib.parse

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from lab import benchmark
from lab.platforms import dev_platform
from lab.processes import until

SHORT = benchmark.parser(__doc__).parse_args().short
ATOLL = benchmark.prepare("h2load", "htpasswd", "node", "crs")
# The edge answers by itself, so that the rest of the path adds no noise.
APP = """manifest = 1
app = "suite"
[regions]
fra = { min = 1 }
[service.web]
run = ["node", "-e", "require('http').createServer((_, r) => r.end()).listen(process.env.PORT, '127.0.0.1')"]
public = true
[[host]]
route = [{ respond = 200 }]
"""
KEY = "0123456789abcdef"


def run(*command, stdin=b""):
    return subprocess.run(command, input=stdin, check=True, capture_output=True).stdout


def part(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def token(**claims):
    claims = {"iss": issuer, "aud": "a", "sub": "ann", "email": "ann@example.com", "exp": time.time() + 3600, **claims}
    signed = ".".join(part(json.dumps(one).encode()) for one in ({"alg": "RS256"}, claims))
    return f"{signed}.{part(run('openssl', 'dgst', '-sha256', '-sign', 'key.pem', stdin=signed.encode()))}"


class Provider(http.server.BaseHTTPRequestHandler):
    """Answers everything with one document, and takes a code for its nonce."""

    def do_GET(self):
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["content-length"] or 0)).decode()))
        modulus = run("openssl", "rsa", "-in", "key.pem", "-noout", "-modulus").decode().split("=")[1]
        said = dict.fromkeys(["issuer", "jwks_uri", "authorization_endpoint", "token_endpoint"], issuer)
        said.update(keys=[{"kty": "RSA", "e": "AQAB", "n": part(bytes.fromhex(modulus))}], id_token=token(nonce=form.get("code")))
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(said).encode())

    do_POST = do_GET


def curl(shown, *more, path="/", edge=0):
    to = told["edges"][edge]["https"]
    return run("curl", "-sko/dev/null", "--connect-to", f"::{to}", "-w", shown, *more, origin + path).decode()


def session():
    sent = dict(urllib.parse.parse_qsl(curl("%{redirect_url}", "-H", "accept: text/html", "-c", "jar")))
    cookie = curl("%header{set-cookie}", "-b", "jar", path=f"/.atoll/callback?state={sent['state']}&code={sent['nonce']}")
    return "cookie: " + cookie.split(";")[0]


def of_edge():
    """The first edge's processor time in seconds, and its resident memory in MiB."""
    stat = pathlib.Path(f"/proc/{told['edges'][0]['pid']}/stat").read_text().split()
    return (int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK"), int(stat[23]) * os.sysconf("SC_PAGESIZE") >> 20


def measure(name, rule="", field=lambda: "accept: */*", count=50_000):
    pathlib.Path("atoll.toml").write_text(APP + rule)
    run(ATOLL, "deploy")
    count //= 100 if SHORT else 1
    field, times = field(), []
    for _ in range(3):
        before = of_edge()[0]
        said = run("h2load", f"-n{count}", "-c4", "-m16", "-H", field, f"--connect-to={address}:{port}", origin + "/")
        assert f" {count} 2xx".encode() in said, said
        times.append((of_edge()[0] - before) / count * 1e6)
    print(f"{name}: {statistics.median(times):.1f} µs", flush=True)


def denial_ms(client):
    began = time.monotonic()
    run(ATOLL, "addresses", "deny", client)
    for edge in range(len(told["edges"])):
        assert any(curl("%{http_code}", "--interface", client, edge=edge) == "403" for _ in range(1000))
    return round((time.monotonic() - began) * 1000)


server = http.server.HTTPServer(("127.0.0.1", 0), Provider)
issuer = f"http://127.0.0.1:{server.server_port}/"
threading.Thread(target=server.serve_forever, daemon=True).start()
with dev_platform(ATOLL, APP, "--edges", "2") as platform:
    address, port = platform.edge_address()
    told, origin = platform.state(), f"https://suite.localhost:{port}"
    os.environ.update(platform.environment())
    os.chdir(platform.app)
    run("openssl", "genrsa", "-out", "key.pem", "2048")
    run(ATOLL, "secrets", "set", "users", stdin=run("htpasswd", "-nbB", "ann", "pw"))
    run(ATOLL, "secrets", "set", "key", stdin=KEY.encode())
    measure("none")
    measure("access rule", "access = [{ allow = '127.0.0.0/8' }]")
    measure("limit", "limit = [{ rate = '9000000/s' }]")
    measure("global limit", "limit = [{ rate = '9000000/s', scope = 'global' }]")
    measure("adaptive", "adaptive = true")
    measure("API key", "auth = [{ api_key = { secret = 'key' } }]", lambda: f"x-api-key: {KEY}")
    measure("password", "auth = [{ basic = { secret = 'users' } }]", lambda: "authorization: Basic YW5uOnB3")
    measure("JWT", f"auth = [{{ jwt = {{ issuer = '{issuer}', audience = 'a' }} }}]", lambda: f"authorization: Bearer {token()}")
    measure("session", f"auth = [{{ oidc = {{ issuer = '{issuer}', client_id = 'a', secret = 'key' }} }}]", session)
    measure("forward", "auth = [{ forward = 'web' }]", count=10_000)
    measure("firewall", "firewall = [{}]", count=5_000)
    listed = 10_000 if SHORT else 1_000_000
    networks = "".join(f"{ipaddress.ip_address((16 << 24) + (n << 8))}/{24 + n % 9}\n" for n in range(listed))
    began, before = time.monotonic(), of_edge()[1]
    run(ATOLL, "addresses", "deny", "--from", "-", "127.9.0.0", stdin=networks.encode())
    until("the list holds", lambda: curl("%{http_code}", "--interface", "127.9.0.0") == "403")
    print(f"{listed:,} networks: added in {time.monotonic() - began:.0f} s, {of_edge()[1] - before} MiB more at the edge")
    measure("that list")
    print("one more denial, until both edges refuse:", [denial_ms(f"127.9.0.{n}") for n in range(1, 6)], "ms")
