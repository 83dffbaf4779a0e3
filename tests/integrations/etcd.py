"""etcd with TLS and users: as a catalog, and as control's store."""

import base64
import json
import subprocess

from discovery import backend, becomes, external, fails_visibly, health, serves, uncached
from harness import Case, Result, atoll, certificates, check, deploy, node, request, sh, start, stop, until, write
from packages import debian

ETCD = debian("etcd", "trixie", "etcd-server", "etcd-client")
URL = "https://127.0.0.1:2379"


def etcdctl(*args: str) -> Result:
    return sh(["etcdctl", "--endpoints", URL, "--cacert", "ca.pem", "--user", "root:root", *args])


def server(options: str = "") -> subprocess.Popen[bytes]:
    process = start("etcd", f"etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls {URL} --advertise-client-urls {URL} "
                            f"--cert-file cert.pem --key-file key.pem --bcrypt-cost 4 {options}")
    until("etcd answers", lambda: request(f"{URL}/health").status == 200)
    return process


def add_users(permission: str, prefix: str) -> None:
    for command in ("user add root:root", "user grant-role root root", "user add atoll:open-sesame", "role add atoll",
                    f"role grant-permission atoll --prefix {permission} {prefix}", "user grant-role atoll atoll", "auth enable"):
        sh(f"etcdctl --endpoints {URL} --cacert ca.pem {command}")


def follow(app: str, prefix: str) -> Result:
    return external(app, f'etcd = {{ url = "{URL}", ca = {{ secret = "ca" }}, prefix = "{prefix}", user = "atoll", '
                         'password = { secret = "password" } }')


def catalog() -> None:
    certificates()
    process = server("--max-txn-ops 1000")
    # More keys than a page has, before the first endpoint.
    puts = [{"request_put": {"key": base64.b64encode(f"/services/shop/{n:04}/".encode()).decode()}} for n in range(700)]
    check("etcd takes many keys", request(f"{URL}/v3/kv/txn", {"success": puts}).status == 200)
    add_users("read", "/services/")
    node()
    backend("one", "127.0.0.1", 8081)
    backend("two", "127.0.0.1", 8082)
    atoll("secrets", "set", "ca", stdin=sh("cat ca.pem").text)
    atoll("secrets", "set", "password", stdin="wrong-guess")
    fails_visibly("shop", follow("shop", "/services/shop/"), "authentication failed", "wrong-guess")
    atoll("secrets", "set", "password", stdin="open-sesame\r\n")
    becomes("shop", "empty")
    fails_visibly("other", follow("other", "/private/"), "permission denied", "open-sesame")

    etcdctl("put", "/services/shop/one", "127.0.0.1:8081")
    serves("shop", "one")
    etcdctl("put", "/services/shop/two", json.dumps({"Op": 0, "Addr": "127.0.0.1:8082", "Metadata": None}))
    serves("shop", "one", "two")
    etcdctl("put", "/services/shop/note", "confidential")
    becomes("shop", "degraded", "`/services/shop/note` is not an address")
    check("the value is not shown", "confidential" not in atoll("status", "shop").text)
    serves("shop", "one", "two")
    revision = etcdctl("del", "/services/shop/note", "-w", "json").json()["header"]["revision"]
    etcdctl("compaction", str(revision))
    becomes("shop", "healthy")

    process.kill()
    process.wait()
    becomes("shop", "degraded", "etcd:/services/shop/")
    serves("shop", "one", "two")
    server()
    etcdctl("del", "/services/shop/one")
    serves("shop", "two")
    etcdctl("del", "--prefix", "/services/")
    becomes("shop", "empty")
    until("an empty list is believed", lambda: uncached("shop").status == 503, seen=lambda: health("shop"))


def store() -> None:
    certificates()
    # Tokens expire during the case.
    options = "--auth-token-ttl 2"
    process = server(options)
    add_users("readwrite", "/atoll/")
    write("password", "open-sesame\n")
    settings = {"control": 'store = "etcd://127.0.0.1:2379"',
                "more": '[control.etcd]\nuser = "atoll"\npassword_file = "password"\nca = "ca.pem"'}
    first = node(**settings)
    backend("old", "127.0.0.1", 8080)
    service = '[service.web]\npublic = true\nendpoints = ["127.0.0.1:8080"]'
    deploy("shop", service)
    serves("shop", "old")
    check("the state is in etcd", "/atoll/control" in etcdctl("get", "--prefix", "--keys-only", "/atoll/").text)

    process.kill()
    process.wait()
    check("requests need no store", uncached("shop").text == "old", uncached("shop"))
    server(options)
    until("a deploy works after etcd's restart", lambda: deploy("blog", service, must=False).status == 0, 180)

    stop(first)
    node(**settings)
    until("control has both apps after its restart",
          lambda: all(app in atoll("status", must=False).text for app in ("shop", "blog")))
    serves("blog", "old")


CASES = [Case("discovery", catalog, [ETCD]), Case("store", store, [ETCD])]
