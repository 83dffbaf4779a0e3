"""A Kubernetes API server, and the controller that writes EndpointSlices. There is no kubelet: cases set pods' status."""

import json
import subprocess
from typing import Any

from discovery import backend, becomes, external, fails_visibly, health, serves, uncached
from harness import Case, Result, atoll, certificates, check, deploy, node, request, sh, start, stop, until, write
from packages import conda, debian

KUBERNETES = conda("Kubernetes", "kubernetes-server=1.34.3", "kubernetes-client=1.34.3")
ETCD = debian("etcd", "trixie", "etcd-server", "etcd-client")
URL = "https://127.0.0.1:6443"
FIRST, SECOND = "10.99.0.11", "10.99.0.12"
GATEWAY = 'outside_networks = ["10.99.0.0/24"]'


def kubectl(args: str, body: object = None) -> Result:
    return sh(f"kubectl -s {URL} --token admin --certificate-authority ca.pem {args}", json.dumps(body))


def create(kind: str, name: str, spec: object, **metadata: object) -> None:
    kubectl("create -f -", {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec})


def api_server() -> subprocess.Popen[bytes]:
    process = start("apiserver", f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 \
        --advertise-address=10.99.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24 \
        --tls-cert-file=cert.pem --tls-private-key-file=key.pem --token-auth-file=tokens.csv --authorization-mode=RBAC \
        --service-account-issuer={URL} --service-account-key-file=sa.key --service-account-signing-key-file=sa.key \
        --disable-admission-plugins=ServiceAccount""")
    until("the API server is ready", lambda: request(f"{URL}/readyz", fields={"authorization": "Bearer admin"}).status == 200, 240)
    return process


def cluster() -> subprocess.Popen[bytes]:
    """Returns the API server's process."""
    certificates()
    sh("openssl genrsa -out sa.key 2048")
    write("tokens.csv", "admin,admin,1,system:masters\n")
    start("etcd", "etcd --data-dir etcd --unsafe-no-fsync")
    return api_server()


def token(account: str, *rules: str) -> str:
    """Creates a service account with rights such as `list,watch endpointslices`."""
    kubectl(f"create serviceaccount {account}")
    for index, rule in enumerate(rules):
        verbs, resource = rule.split()
        kubectl(f"create role {account}-{index} --verb={verbs} --resource={resource}")
        kubectl(f"create rolebinding {account}-{index} --role={account}-{index} --serviceaccount=default:{account}")
    return kubectl(f"create token {account}").text


def pod(name: str, app: str, address: str) -> None:
    create("Pod", name, {"nodeName": "n", "containers": [{"name": "c", "image": "none"}]}, labels={"app": app})
    ready = [{"type": "Ready", "status": "True"}]
    write("status.json", {"status": {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}], "conditions": ready}})
    kubectl(f"patch pod {name} --subresource=status --type=merge --patch-file status.json")


def follow(app: str, secret: str = "token", service: str = "shop", port: str = "http") -> Result:
    return external(app, f'kubernetes = {{ url = "{URL}", ca = {{ secret = "ca" }}, token = {{ secret = "{secret}" }}, '
                         f'service = "{service}", port = "{port}" }}')


def endpoint_slices() -> None:
    server = cluster()
    write("kubeconfig", {"apiVersion": "v1", "kind": "Config", "current-context": "c",
                         "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
                         "clusters": [{"name": "c", "cluster": {"server": URL, "certificate-authority": "ca.pem"}}],
                         "users": [{"name": "c", "user": {"token": "admin"}}]})
    start("controller", "kube-controller-manager --kubeconfig kubeconfig --controllers=endpointslice "
                        "--leader-elect=false --secure-port=0")
    sh(f"ip address add {FIRST}/32 dev lo && ip address add {SECOND}/32 dev lo")
    first = backend("shop-1", FIRST, 8080)
    backend("admin-1", FIRST, 9090)
    create("Node", "n", {})
    ports = [{"name": "http", "port": 80, "targetPort": 8080}, {"name": "admin", "port": 8080, "targetPort": 9090}]
    create("Service", "shop", {"selector": {"app": "shop"}, "ports": ports})
    pod("shop-1", "shop", FIRST)
    until("the controller writes a slice", lambda: FIRST in kubectl("get endpointslices").text)
    node(gateway=GATEWAY)
    atoll("secrets", "set", "ca", stdin=sh("cat ca.pem").text)
    atoll("secrets", "set", "token", stdin=token("full", "list,watch endpointslices", "get services"))
    atoll("secrets", "set", "narrow", stdin=token("narrow", "list,watch endpointslices"))

    deployed = follow("shop")
    check("the deploy sees the endpoint", deployed.status == 0 and "1/1 endpoints reachable" in deployed.text, deployed)
    serves("shop", "shop-1")
    choose_ports()
    refuse_tokens()

    second = backend("shop-2", SECOND, 8080)
    pod("shop-2", "shop", SECOND)
    serves("shop", "shop-1", "shop-2")

    server.kill()
    server.wait()
    becomes("shop", "degraded", "kubernetes:default")
    serves("shop", "shop-1", "shop-2")
    stop(second)
    until("a stale address that is down is dropped", lambda: health("shop")["total"] == 1)
    backend("stranger", SECOND, 8080)
    serves("shop", "shop-1")
    api_server()
    kubectl("delete pod shop-2 --force --grace-period=0")
    until("the watch goes on after a restart", lambda: health("shop")["state"] == "healthy" and health("shop")["total"] == 1,
          180, lambda: health("shop"))

    kubectl("delete pod shop-1 --force --grace-period=0")
    becomes("shop", "empty", "scaled to zero")
    stop(first)
    backend("payroll", FIRST, 8080)
    pod("payroll", "payroll", FIRST)
    deployed = follow("zero")
    check("a deploy warns of no pods", deployed.status == 0 and "lists no endpoint" in deployed.text, deployed)
    check("another workload's pod gets no request", uncached("shop").status == 503, uncached("shop"))
    backend("shop-3", SECOND, 9090)
    pod("shop-3", "shop", SECOND)
    serves("port", "shop-3")


def choose_ports() -> None:
    for port, name in ("80", "shop-1"), ("admin", "admin-1"), ("9090", "admin-1"):
        check(f"port {port} is accepted", follow("port", port=port).status == 0)
        serves("port", name)
    for secret, port, ports in [("token", "81", "http (80), admin (8080)"), ("token", "htp", "http (80), admin (8080)"),
                                ("narrow", "80", "let the token `get` `services`")]:
        deployed = follow("port", secret, port=port)
        check(f"port {port} fails with: {ports}", deployed.status == 1 and ports in deployed.text, deployed)
    deployed = follow("port", service="shpo")
    check("a wrong name fails", deployed.status == 1 and "check the Service's name" in deployed.text, deployed)
    check("a Service's port comes before a target port", follow("port", port="8080").status == 0)
    serves("port", "admin-1")


def refuse_tokens() -> None:
    atoll("secrets", "set", "other", stdin="not-a-valid-token")
    fails_visibly("refused", follow("refused", "other"), "401 Unauthorized", "not-a-valid-token")
    atoll("secrets", "set", "other", stdin=token("nobody"))
    becomes("refused", "failed", "cannot list resource")
    atoll("secrets", "set", "other", stdin=kubectl("create token full").text)
    serves("refused", "shop-1")


def dns_endpoints() -> None:
    cluster()
    # Not ExternalDNS's own definition: the API server keeps any fields.
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    kubectl("create -f -", {
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "dnsendpoints.externaldns.k8s.io", "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {"group": "externaldns.k8s.io", "scope": "Namespaced", "names": {"plural": "dnsendpoints", "kind": "DNSEndpoint"},
                 "versions": [{"name": "v1alpha1", "served": True, "storage": True, "schema": schema}]}})
    kubectl("wait --for=condition=Established crd/dnsendpoints.externaldns.k8s.io")
    write("publish.token", token("publisher", "list,patch,create,delete dnsendpoints"))
    node(more=f'[control.publish.kubernetes]\nurl = "{URL}"\nca = "ca.pem"\ntoken_file = "publish.token"')

    def records() -> dict[str, Any]:
        items = kubectl("get dnsendpoints -o json").json()["items"]
        return {record["dnsName"]: record["targets"] for item in items for record in item["spec"]["endpoints"]}

    backend("old", "127.0.0.1", 8080)
    for app in "shop", "blog":
        deploy(app, '[service.web]\npublic = true\nendpoints = ["127.0.0.1:8080"]')
    both = {"shop.localhost": ["127.0.0.1"], "blog.localhost": ["127.0.0.1"]}
    until("both apps are published", lambda: both.items() <= records().items(), seen=records)
    atoll("delete", "blog", "--yes")
    until("a deleted app is removed", lambda: "blog.localhost" not in records(), seen=records)
    check("the other stays", "shop.localhost" in records(), records())


CASES = [
    Case("discovery", endpoint_slices, [KUBERNETES, ETCD], timeout_s=900),
    Case("publish", dns_endpoints, [KUBERNETES, ETCD]),
]
