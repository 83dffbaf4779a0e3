"""Certificates from Pebble, the test CA of Let's Encrypt, which says when to renew them (ARI, RFC 9773)."""

import re
import subprocess
from pathlib import Path

from harness import Case, certificates, check, deploy, log, node, request, sh, start, until, write
from packages import debian

PEBBLE = debian("Pebble", "trixie", "pebble")
ZONE = "apps.example.com"
RESOLVER = "127.0.0.1:8053"


def start_resolver(address: str) -> None:
    """A name server that gives every name this address."""
    start("dns", f"pebble-challtestsrv -dns01 {RESOLVER} -http01 '' -https01 '' -tlsalpn01 '' -doh '' "
                 f"-management 127.0.0.1:8055 -defaultIPv4 {address} -defaultIPv6 ''")
    until("the name server runs", lambda: request("http://127.0.0.1:8055").status)


def platform(acme: str, address: str = "127.0.0.1") -> subprocess.Popen[bytes]:
    """Atoll with these lines in `[control.acme]`, and the app `web`."""
    process = node(zone=ZONE, address=address, control=f'resolvers = ["{RESOLVER}"]',
                   more=f'[control.acme]\nterms_agreed = true\nroot = "{Path.cwd()}/ca.pem"\n{acme}')
    deploy("web", '[service.web]\nrun = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT"]\npublic = true')
    return process


def trusted_certificate(address: str = "127.0.0.1") -> str:
    """The edge's certificate for the app, if it leads to root.pem."""
    done = sh(f"openssl s_client -connect {address}:443 -servername web.{ZONE} -verify_hostname web.{ZONE} "
              "-CAfile root.pem -verify_return_error", must=False)
    found = re.search("-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", done.text, re.DOTALL)
    return found[0] if found and done.status == 0 else ""


def start_pebble(life_s: int) -> None:
    certificates()
    start_resolver("127.0.0.1")
    write("pebble.json", {"pebble": {
        "listenAddress": "127.0.0.1:14000", "managementListenAddress": "127.0.0.1:15000", "certificate": "cert.pem",
        "privateKey": "key.pem", "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": life_s}})
    # Some requests are refused for their nonce, as at any CA.
    start("pebble", f"pebble -config pebble.json -dnsserver {RESOLVER}", PEBBLE_VA_NOSLEEP="1",
          PEBBLE_WFE_NONCEREJECT="5")
    until("Pebble answers", lambda: request("https://127.0.0.1:15000/roots/0").status == 200)
    write("root.pem", request("https://127.0.0.1:15000/roots/0").text)
    platform('directory = "https://127.0.0.1:14000/dir"')


def issue() -> None:
    start_pebble(90 * 86400)
    until("the edge has Pebble's certificate", trusted_certificate)
    until("control asks when to renew it", lambda: "renewalInfo" in log("pebble"))
    check("it has ordered once", log("pebble").count("Issued certificate") == 1, log("pebble"))


def renewal() -> None:
    # Pebble's window is two days wide, so control renews at once, or else when a sixth of this life is left.
    start_pebble(45)
    seen = {until("the edge has Pebble's certificate", trusted_certificate)}

    def renewed_twice() -> bool:
        seen.add(trusted_certificate())
        return len(seen) > 2 or "" in seen

    until("it is renewed twice", renewed_twice, 180)
    check("the edge always had a valid one", "" not in seen)
    check("orders name the certificate that they replace", "is a replacement of" in log("pebble"), log("pebble"))


CASES = [Case("issue", issue, [PEBBLE]), Case("renewal", renewal, [PEBBLE])]
