"""The CLI and a node behind Squid. Only Squid can resolve the servers' names, so nothing can go around it."""

import http.server
import os
import subprocess
import threading
from pathlib import Path

import harness
import minio
from harness import Case, atoll, check, deploy, get, node, request, sh, start, stop, until, write
from packages import debian

SQUID = debian("Squid", "bookworm", "squid", "squid-common", "squid-langpack", "libecap3", "libltdl7",
               "libnetfilter-conntrack3", "libnfnetlink0")
PEBBLE = debian("Pebble", "trixie", "pebble")
PROXY = "http://alice:p%40ss@127.0.0.1:3128"
ADDRESS = "10.99.0.1"
SERVICE = """
[service.web]
run = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "."]
files = ["."]
public = true
"""


def squid() -> subprocess.Popen[bytes]:
    here, root = Path.cwd(), SQUID.folder
    sh(f"ip address replace {ADDRESS}/32 dev lo && mount -t tmpfs none /dev/shm && mkdir -p -m 777 squid")
    # Squid drops root, and the user that it becomes may not reach its own files.
    sh(f"cp -r {root}/usr/lib/squid/basic_ncsa_auth {root}/usr/share/squid* squid")
    write("squid/hosts", f"{ADDRESS} control.corp.test acme.corp.test s3.corp.test chat.corp.test\n")
    write("squid/users", "alice:" + sh("openssl passwd -apr1 p@ss").text)
    write("squid.conf", f"""
        http_port 127.0.0.1:3128
        visible_hostname squid
        cache_effective_user nobody
        hosts_file {here}/squid/hosts
        dns_nameservers 127.0.0.1
        auth_param basic program {here}/squid/basic_ncsa_auth {here}/squid/users
        acl users proxy_auth REQUIRED
        http_access allow users
        access_log stdio:{here}/squid/access
        cache_log /dev/null
        cache deny all
        pid_filename none
        pinger_enable off
        shutdown_lifetime 0 seconds
        unlinkd_program /bin/true
        logfile_daemon /bin/true
        mime_table /dev/null
        icon_directory {here}/squid/squid/icons
        error_directory {here}/squid/squid-langpack/en
    """)
    libraries = ":".join(str(path) for path in root.glob("usr/lib/*-linux-gnu"))
    process = start("squid", "squid -N -d 1 -f squid.conf", LD_LIBRARY_PATH=libraries)
    until("Squid answers", lambda: request("http://127.0.0.1:3128/").status)
    return process


def cli() -> None:
    proxy = squid()
    harness.API = f"https://{ADDRESS}:7400"
    node(control=f'api_listen = "{ADDRESS}:7400"\napi_names = ["control.corp.test"]')
    os.environ.update(ATOLL_API="https://control.corp.test:7400", ATOLL_CA=f"{Path.cwd()}/data/identity/roots.pem")
    check("without the proxy, control is unreachable", atoll("apps", must=False).status == 6)

    os.environ["HTTPS_PROXY"] = PROXY
    contents = os.urandom(4 << 20).hex()
    write("shop/large", contents)
    deploy("shop", SERVICE)
    check("the upload is whole", get("shop", "/large", "--noproxy", "*").text == contents)
    check("exec works", "from inside" in atoll("exec", "shop/web", "--", "echo", "from inside").text)
    findings = atoll("doctor", must=False).text
    check("doctor gets through", "HTTPS_PROXY" not in findings and "default" in findings, findings)

    os.environ["ATOLL_API"] = "https://gone.corp.test:7400,https://control.corp.test:7400"
    check("the second control node is used", "shop" in atoll("apps").text)
    os.environ.update(ATOLL_API="https://control.corp.test:7400", HTTPS_PROXY="http://alice:wrong@127.0.0.1:3128")
    for command in ("apps", "doctor"):
        text = atoll(command, must=False).text
        check(f"{command} names a refused password", "user and password" in text and "wrong" not in text, text)
    stop(proxy)
    text = atoll("apps", must=False).text
    check("a proxy that is down is named", "127.0.0.1:3128" in text and "NO_PROXY" in text, text)
    os.environ.update(ATOLL_API=harness.API, NO_PROXY="10.0.0.0/8")
    check("NO_PROXY bypasses it", "shop" in atoll("apps").text)


def chat(messages: list[bytes]) -> None:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            messages.append(self.rfile.read(int(self.headers["content-length"])))
            self.send_response(204)
            self.end_headers()

    threading.Thread(target=http.server.HTTPServer((ADDRESS, 8080), Handler).serve_forever, daemon=True).start()


def nodes() -> None:
    squid()
    here = Path.cwd()
    harness.certificates()
    sh("openssl req -x509 -key key.pem -days 2 -subj /CN=corp -CA ca.pem -CAkey ca.key -out cert.pem "
       "-addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:localhost,DNS:*.corp.test'")
    sh("mkdir certs && cp cert.pem certs/public.crt && cp key.pem certs/private.key")
    start("minio", "minio server objects --address :9000 --certs-dir certs", MINIO_ROOT_USER="rootuser",
          MINIO_ROOT_PASSWORD="rootsecret", MINIO_UPDATE="off", MINIO_BROWSER="off")
    write("pebble.json", {"pebble": {"listenAddress": f"{ADDRESS}:14000", "certificate": "cert.pem",
                                     "privateKey": "key.pem"}})
    start("pebble", "pebble -config pebble.json", PEBBLE_VA_ALWAYS_VALID="1", PEBBLE_VA_NOSLEEP="1")
    messages: list[bytes] = []
    chat(messages)
    until("MinIO answers", lambda: request(f"{minio.ENDPOINT}/minio/health/cluster").status == 200)
    minio.signed("-X", "PUT", minio.BUCKET)
    write("credentials", minio.profile("default"))
    node(zone="apps.example.com", HTTPS_PROXY=PROXY, http_proxy=PROXY, more=f"""
        [control.acme]
        directory = "https://acme.corp.test:14000/dir"
        root = "{here}/ca.pem"
        terms_agreed = true
        [control.alerts]
        webhook = "http://chat.corp.test:8080/hook"
        [control.backups.s3]
        endpoint = "https://s3.corp.test:9000"
        bucket = "backups"
        credentials_file = "{here}/credentials"
        ca = "{here}/ca.pem"
    """)
    atoll("alerts", "test")
    check("the webhook is called", messages)
    deploy("shop", minio.SERVICE)
    minio.fill(20 << 20)
    backup = minio.back_up()
    check("the host's backup is in the bucket", any(backup in key for key in minio.keys()))
    served = "openssl s_client -connect 127.0.0.1:443 -servername shop.apps.example.com"
    until("the edge has Pebble's certificate", lambda: "Pebble" in sh(served, must=False).text,
          seen=lambda: atoll("certs").text)


CASES = [
    Case("cli", cli, [SQUID]),
    Case("nodes", nodes, [SQUID, minio.MINIO, PEBBLE]),
]
