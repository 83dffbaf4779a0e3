"""The reference implementation of an OCI registry, with TLS and a password."""

import base64
import gzip
import hashlib
import io
import json
import platform
import shutil
import tarfile
from pathlib import Path
from typing import Any

from harness import Case, atoll, certificates, check, deploy, log, node, request, start, until, write
from packages import debian

REGISTRY = debian("registry", "bookworm", "docker-registry")
ADDRESS = "localhost:5000"
PASSWORD = "correct-horse"
# bcrypt of the password.
HTPASSWD = "ci:$2b$04$kXXOkf6ovQAeyyKprX5Eeer56TXae2fX7Fewowz7e72JwAGp0Zy/q\n"
SIGNED_IN = {"authorization": "Basic " + base64.b64encode(f"ci:{PASSWORD}".encode()).decode()}
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
OCI = "application/vnd.oci.image"

Descriptor = dict[str, Any]


def start_registry() -> str:
    """Returns the lines of `[control]` that allow it."""
    certificates()
    write("htpasswd", HTPASSWD)
    write("registry.yml", {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": f"{Path.cwd()}/registry"}},
        "http": {"addr": "127.0.0.1:5000", "tls": {"certificate": "cert.pem", "key": "key.pem"}},
        "auth": {"htpasswd": {"realm": "registry", "path": "htpasswd"}},
    })
    start("registry", "docker-registry serve registry.yml")
    until("the registry answers", lambda: request(f"https://{ADDRESS}/v2/").status == 401)
    return f'registries = ["{ADDRESS}"]\nregistry_ca = "{Path.cwd()}/ca.pem"'


def digest(contents: bytes) -> str:
    return "sha256:" + hashlib.sha256(contents).hexdigest()


def push_blob(media_type: str, contents: bytes) -> Descriptor:
    upload = request(f"https://{ADDRESS}/v2/acme/web/blobs/uploads/", b"", fields=SIGNED_IN).fields["location"]
    fields = SIGNED_IN | {"content-type": "application/octet-stream"}
    done = request(f"{upload}&digest={digest(contents)}", contents, "PUT", fields)
    assert done.status == 201, done
    return {"mediaType": media_type, "digest": digest(contents), "size": len(contents)}


def push_manifest(tag: str, kind: str, **members: object) -> Descriptor:
    media_type = f"{OCI}.{kind}.v1+json"
    text = json.dumps({"schemaVersion": 2, "mediaType": media_type, **members}).encode()
    fields = SIGNED_IN | {"content-type": media_type}
    done = request(f"https://{ADDRESS}/v2/acme/web/manifests/{tag}", text, "PUT", fields)
    assert done.status == 201, done
    return {"mediaType": media_type, "digest": digest(text), "size": len(text)}


def push_image(tag: str, architecture: str = ARCHITECTURE, system: str = "linux") -> Descriptor:
    """An image that serves its tag on port 8080."""
    archive = io.BytesIO()
    write("index.html", tag)
    with tarfile.open(fileobj=archive, mode="w") as layer:
        layer.add(Path(shutil.which("busybox") or "").resolve(), "busybox")
        layer.add("index.html")
    config = {
        "os": system,
        "architecture": architecture,
        "config": {"Entrypoint": ["/busybox", "sh", "-c", f"echo {tag} starts; exec /busybox httpd -f -p 8080"],
                   # httpd as process 1 ignores SIGTERM.
                   "StopSignal": "SIGKILL"},
        "rootfs": {"type": "layers", "diff_ids": [digest(archive.getvalue())]},
    }
    return push_manifest(tag, "manifest", config=push_blob(f"{OCI}.config.v1+json", json.dumps(config).encode()),
                         layers=[push_blob(f"{OCI}.layer.v1.tar+gzip", gzip.compress(archive.getvalue(), 1))])


def service(tag: str, name: str = "web", secret: str = "registry") -> str:
    image = f'{{ name = "{ADDRESS}/acme/web:{tag}", user = "ci", password = {{ secret = "{secret}" }} }}'
    return f"[service.{name}]\nimage = {image}\n"


def platform_with_registry() -> None:
    node(control=start_registry())
    atoll("secrets", "set", "registry", stdin=PASSWORD)


def pins(tag: str, image: Descriptor, *names: str) -> None:
    plan = deploy("web", "".join(service(tag, name) for name in names or ["web"]), "-o", "wide", command="plan").text
    check(f"the plan has the digest of {tag}", image["digest"][:19] in plan, plan)


def refuses(services: str, why: str) -> None:
    plan = deploy("web", services, command="plan", must=False)
    check(f"the plan is refused: {why}", plan.status != 0 and why in plan.text, plan.text)


def tags() -> None:
    platform_with_registry()
    first = push_image("v1")
    for _ in range(3):
        pins("v1", first, "web", "worker")
    pulls = log("registry").count('"GET /v2/acme/web/manifests/')
    check("three plans of two services download one manifest", pulls == 1, pulls)

    atoll("secrets", "set", "wrong", stdin="battery-staple")
    refuses(service("v1", secret="wrong"), "the password in the secret `wrong`")
    refuses(f'[service.web]\nimage = "{ADDRESS}/acme/web@{first["digest"]}"', "is private")
    refuses(service("v2"), "there is no image")

    entry = first | {"platform": {"os": "linux", "architecture": ARCHITECTURE}}
    pins("v1", push_manifest("v1", "index", manifests=[entry]))


def indexes() -> None:
    platform_with_registry()
    own, foreign = push_image("own"), push_image("foreign", "s390x")
    attestation = push_image("attestation", "unknown", "unknown") | {
        "platform": {"os": "unknown", "architecture": "unknown"},
        "annotations": {"vnd.docker.reference.type": "attestation-manifest"},
    }
    bare = push_manifest("bare", "index", manifests=[attestation, foreign, own])
    pins("bare", bare)
    pins("nested", push_manifest("nested", "index", manifests=[bare]))
    push_manifest("other", "index", manifests=[foreign, attestation])
    refuses(service("other"), "it has only s390x")


CASES = [Case("tags", tags, [REGISTRY]), Case("indexes", indexes, [REGISTRY])]
