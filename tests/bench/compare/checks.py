"""Single requests that show whether a target does a scenario's work."""

import contextlib
import http.client
import socket
import ssl
from pathlib import Path

from . import content, http2
from .model import Endpoint, Trial
from .support import require


def connect(endpoint: Endpoint, tls: ssl.SSLContext | None = None):
    tcp = socket.create_connection(("127.0.0.1", endpoint.port), 10)
    return (tls or endpoint.tls("http/1.1")).wrap_socket(tcp, server_hostname=endpoint.host) if endpoint.ca else tcp


def get(endpoint: Endpoint, path: str, fields: dict[str, str] | None = None) -> tuple[int, bytes]:
    with contextlib.closing(http.client.HTTPConnection(endpoint.host, endpoint.port)) as client:
        client.sock = connect(endpoint)
        client.request("GET", path, headers=fields or {})
        response = client.getresponse()
        return response.status, response.read()


def check_responses(trial: Trial) -> None:
    """Also fills the cache."""
    for path in set(trial.endpoint.paths):
        status, body = get(trial.endpoint, path, trial.scenario.fields)
        require(status == 200, f"{path}: status {status}: {body[:600]!r}")
        require(content.body_size(path) in (None, len(body)), f"{path}: the body has {len(body)} bytes")


def check_firewall(trial: Trial) -> None:
    fields = trial.scenario.fields
    attacks = {
        "SQL in the query": ("/1k?id=1%27%20or%20%271%27=%271", fields),
        "a script in a cookie": ("/1k", {**fields, "cookie": fields["cookie"] + "; a=<script>alert(1)</script>"}),
    }
    for name, request in attacks.items():
        status, _ = get(trial.endpoint, *request)
        require(status == 403, f"the firewall answered {name} with {status}")


def serves_certificate(endpoint: Endpoint, certificate: Path) -> bool:
    with connect(endpoint) as connection:
        return connection.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(certificate.read_text())


def check_mtls(endpoint: Endpoint, alpn: str, certificate: str, key: str) -> None:
    """A port between hops must speak TLS 1.3 and the stated protocol, and refuse a client without a certificate."""
    tls = endpoint.tls(alpn)
    tls.load_cert_chain(certificate, key)
    with connect(endpoint, tls) as connection:
        require(connection.selected_alpn_protocol() == alpn, f"port {endpoint.port} did not choose {alpn}")
    # Any response counts as served, except the 400 by which nginx refuses.
    served = False
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        if alpn == "h2":
            with contextlib.closing(http2.Connection(endpoint, endpoint.tls(alpn))) as client:
                client.fetch()
                served = True
        else:
            served = get(endpoint, endpoint.paths[0])[0] != 400
    require(not served, f"port {endpoint.port} served a client without a certificate")
