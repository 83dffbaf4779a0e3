"""Vault as an OpenID provider, and as an ACME CA that requires external account binding."""

import re
import urllib.parse
from pathlib import Path
from typing import Any

import pebble
from harness import Case, atoll, certificates, check, deploy, get, node, request, serve, sh, start, stop, until, write
from packages import conda

VAULT = conda("Vault", "vault=2.0.1")
URL = "https://localhost:8443"
ISSUER = f"{URL}/v1/identity/oidc/provider/default"
# Vault does not validate a name that has a loopback address.
EDGE = "10.99.0.1"


def vault(path: str, body: object = None, token: str = "root") -> Any:
    response = request(f"{URL}/v1/{path}", body, fields={"x-vault-token": token})
    assert response.status in (200, 204), (path, response)
    return response.json() if response.text else None


def start_vault() -> None:
    certificates()
    write("vault.hcl", 'listener "tcp" {\naddress = "127.0.0.1:8443"\ntls_cert_file = "cert.pem"\n'
                       'tls_key_file = "key.pem"\n}\n')
    start("vault", "vault server -dev -dev-no-store-token -dev-root-token-id=root -dev-listen-address=127.0.0.1:8200 "
                   "-config vault.hcl")
    until("Vault answers", lambda: request(f"{URL}/v1/sys/mounts", fields={"x-vault-token": "root"}).status == 200)


def user(name: str, email: str) -> str:
    """Returns the user's token for Vault."""
    vault(f"auth/userpass/users/{name}", {"password": "secret"})
    login = vault(f"auth/userpass/login/{name}", {"password": "secret"})["auth"]
    vault(f"identity/entity/id/{login['entity_id']}", {"metadata": {"email": email}})
    return str(login["client_token"])


def sign_in(token: str, jar: str) -> tuple[int, str]:
    """Does what a browser and Vault's page do, and returns the status and body of the app's page."""
    browser = ["-b", jar, "-c", jar, "-H", "accept: text/html"]
    head = get("web", "/page", "-i", *browser).text
    location = re.search(r"(?im)^location: (\S+)", head)
    assert location, head
    query = urllib.parse.urlsplit(location[1]).query
    granted = vault(f"identity/oidc/provider/default/authorize?{query}", token=token)
    back = get("web", "/.atoll/callback?" + urllib.parse.urlencode(granted), *browser)
    page = get("web", "/page", *browser) if back.status in (302, 303) else back
    return page.status, page.text


def openid() -> None:
    start_vault()
    vault("sys/auth/userpass", {"type": "userpass"})
    vault("identity/oidc/scope/email", {"template": '{"email": {{identity.entity.metadata.email}}}'})
    vault("identity/oidc/provider/default", {"issuer": URL, "scopes_supported": ["email"], "allowed_client_ids": ["*"]})
    vault("identity/oidc/client/web",
          {"redirect_uris": ["https://web.localhost/.atoll/callback"], "assignments": ["allow_all"]})
    client = vault("identity/oidc/client/web")["data"]
    serve("127.0.0.1", 8080, lambda asked: f"hello {asked.headers['x-forwarded-email']}")
    node(edge=f'outside_ca = "{Path.cwd()}/ca.pem"')
    atoll("secrets", "set", "oidc", stdin=client["client_secret"])
    deploy("web", f"""
        [service.web]
        endpoints = ["127.0.0.1:8080"]
        public = true
        [[host]]
        [[host.auth]]
        [host.auth.oidc]
        issuer = "{ISSUER}"
        client_id = "{client["client_id"]}"
        secret = "oidc"
        scopes = ["email"]
        claims = {{ email = "*@example.com" }}
    """)
    until("a request without a session gets 401", lambda: get("web").status == 401, seen=lambda: get("web"))
    page = sign_in(user("ada", "ada@example.com"), "ada.jar")
    check("a user with a fitting claim signs in", page == (200, "hello ada@example.com"), page)
    page = sign_in(user("bob", "bob@example.org"), "bob.jar")
    check("another user is refused", page[0] == 403, page)


def acme() -> None:
    sh(f"ip address add {EDGE}/32 dev lo")
    start_vault()
    pebble.start_resolver(EDGE)
    vault("sys/mounts/pki", {"type": "pki", "config": {
        "max_lease_ttl": "8760h", "allowed_response_headers": ["Link", "Location", "Replay-Nonce"]}})
    root = vault("pki/root/generate/internal", {"common_name": "Vault root", "ttl": "8760h", "key_type": "ec"})
    write("root.pem", root["data"]["certificate"])
    vault("pki/config/cluster", {"path": f"{URL}/v1/pki"})
    vault("pki/config/acme", {"enabled": True, "eab_policy": "always-required", "dns_resolver": pebble.RESOLVER})
    directory = f'directory = "{URL}/v1/pki/acme/directory"\n'

    without_binding = pebble.platform(directory, EDGE)
    until("`atoll certs` says that the CA wants a binding", lambda: "externalAccountBinding" in atoll("certs").text,
          seen=lambda: atoll("certs").text)
    stop(without_binding)

    binding = vault("pki/acme/new-eab", {})["data"]
    write("binding.key", binding["key"])
    pebble.platform(f'{directory}external_account_id = "{binding["id"]}"\n'
                    f'external_account_key_file = "{Path.cwd()}/binding.key"', EDGE)
    until("the edge has Vault's certificate", lambda: pebble.trusted_certificate(EDGE),
          seen=lambda: atoll("certs").text)


CASES = [Case("openid", openid, [VAULT]), Case("acme", acme, [VAULT, pebble.PEBBLE])]
