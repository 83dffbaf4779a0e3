"""Service discovery by Consul, and publishing to it, with ACLs."""

import subprocess
from typing import Any

from discovery import backend, becomes, external, fails_visibly, health, serves, uncached
from harness import Case, Result, atoll, check, deploy, log, node, request, sh, start, stop, until, write
from packages import conda

CONSUL = conda("Consul", "consul=1.7.3")
URL = "http://127.0.0.1:8500"
ROOT = {"x-consul-token": "root"}


def consul(path: str, body: object = None) -> Any:
    response = request(f"{URL}/v1/{path}", body, "GET" if body is None else "PUT", ROOT)
    if response.status != 200:
        check(f"Consul accepts {path}", False, response)
    return response.json()


def agent() -> subprocess.Popen[bytes]:
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": "root"}}
    write("consul.json", {"disable_update_check": True, "primary_datacenter": "dc1", "acl": acl})
    process = start("consul", "consul agent -dev -bind 127.0.0.1 -client 127.0.0.1 -config-file consul.json")
    until("Consul has ACLs", lambda: request(f"{URL}/v1/acl/token/self", fields=ROOT).status == 200)
    return process


def token(name: str, rules: str) -> str:
    consul("acl/policy", {"Name": name, "Rules": rules})
    return str(consul("acl/token", {"Policies": [{"Name": name}]})["SecretID"])


def register(name: str, status: str = "passing", **service: object) -> None:
    consul("catalog/register", {"Node": name, "Address": "127.0.0.1", "Service": {"ID": name, "Service": "shop", **service},
                                "Check": {"Name": "check", "ServiceID": name, "Status": status}})


def follow(app: str) -> Result:
    return external(app, f'consul = {{ url = "{URL}", service = "shop", token = {{ secret = "token" }} }}')


def instances() -> None:
    server = agent()
    node(gateway="discovery_stale_ms = 15000")
    backend("one", "127.0.0.1", 8081)
    backend("two", "127.0.0.2", 8082)
    unknown = "00000000-1111-2222-3333-444444444444"
    atoll("secrets", "set", "token", stdin=unknown)
    fails_visibly("shop", follow("shop"), "ACL not found", unknown)

    register("one", Port=8081, TaggedAddresses={"wan": {"Address": "127.0.0.9", "Port": 1}})
    atoll("secrets", "set", "token", stdin=token("blind", 'service "shop" { policy = "read" }'))
    becomes("shop", "empty", "node:read")
    reader = token("reader", 'service "shop" { policy = "read" }\nnode_prefix "" { policy = "read" }')
    atoll("secrets", "set", "token", stdin=reader)
    serves("shop", "one")

    register("two", "warning", Address="127.0.0.2", Port=8082)
    serves("shop", "one", "two")
    register("two", "warning", Address="127.0.0.2", Port=8082, Weights={"Passing": 1, "Warning": 0})
    serves("shop", "one")
    register("portless")
    becomes("shop", "degraded", "`portless` has no valid address and port")
    serves("shop", "one")
    consul("catalog/deregister", {"Node": "portless"})
    register("one", "critical", Port=8081)
    becomes("shop", "empty", "no instance passes its checks (2 registered)")
    until("an instance that fails gets no request", lambda: uncached("shop").status == 503)
    register("one", Port=8081)
    serves("shop", "one")

    stop(server)
    becomes("shop", "degraded")
    check("the last endpoints stay", uncached("shop").text == "one", health("shop"))
    metrics = sh("curl -sf --unix-socket data/admin.sock http://node/metrics").text.splitlines()
    check("metrics show it", {'atoll_gateway_discovery_faults{kind="failed"} 1',
                              "atoll_gateway_discovery_stale_addresses 1"} <= set(metrics))
    becomes("shop", "failed")
    until("but only for `discovery_stale_ms`", lambda: uncached("shop").status == 503)

    # This server has another history, with lower indexes.
    agent()
    register("two", Address="127.0.0.2", Port=8082)
    atoll("secrets", "set", "token", stdin="root")
    serves("shop", "two")


def publishing() -> None:
    agent()
    rules = 'node_prefix "atoll-" { policy = "write" }\nservice_prefix "" { policy = "write" }\n'
    write("publish.token", token("publisher", rules + 'service_prefix "denied" { policy = "deny" }'))
    register("theirs", Port=1)
    node(more=f'[control.publish.consul]\nurl = "{URL}"\ntoken_file = "publish.token"')
    backend("old", "127.0.0.1", 8080)
    for app in "denied", "store", "wiki":
        deploy(app, '[service.web]\npublic = true\nendpoints = ["127.0.0.1:8080"]')
    until("a refused name holds up no other", lambda: {"store-localhost", "wiki-localhost"} <= set(consul("catalog/services")),
          seen=lambda: consul("catalog/services"))
    until("the log names it", lambda: "denied.localhost" in log("node").partition("were not published")[2])
    service = consul("health/service/store-localhost?passing")[0]["Service"]
    check("the edge is the instance", (service["Address"], service["Port"]) == ("127.0.0.1", 443), service)
    atoll("delete", "wiki", "--yes")
    until("a deleted app is removed", lambda: "wiki-localhost" not in consul("catalog/services"))
    check("others stay", {"store-localhost", "shop"} <= set(consul("catalog/services")), consul("catalog/services"))


CASES = [Case("discovery", instances, [CONSUL]), Case("publish", publishing, [CONSUL])]
