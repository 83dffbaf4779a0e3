"""What the cases of service discovery share: backends, and what Atoll says of an external service."""

import subprocess
import uuid
from typing import Any

from harness import Result, atoll, check, deploy, get, request, start, until, write


def backend(name: str, address: str, port: int) -> subprocess.Popen[bytes]:
    """A web server that answers with its name."""
    write(f"www-{name}/index.html", name)
    process = start(name, f"busybox httpd -f -p {address}:{port} -h www-{name}")
    until(f"{name} listens", lambda: request(f"http://{address}:{port}/").text == name)
    return process


def uncached(app: str) -> Result:
    return get(app, f"/?{uuid.uuid4()}")


def external(app: str, discover: str) -> Result:
    """Deploys a public service with this `discover`."""
    return deploy(app, f"[service.web]\npublic = true\n[service.web.discover]\n{discover}", must=False)


def service_status(app: str) -> Any:
    return atoll("status", app, "-o", "json").json()["services"][0]


def health(app: str) -> Any:
    return service_status(app)["regions"]["fra"]["external"]


def becomes(app: str, state: str, error: str = "", seconds: float = 90) -> None:
    def holds() -> bool:
        now = health(app)
        return now["state"] == state and error in (now["error"] or "")

    until(f"{app} is {state} {error}".strip(), holds, seconds, lambda: service_status(app))


def serves(app: str, *names: str) -> None:
    """Waits until requests reach exactly these backends."""
    until(f"{app} serves {', '.join(names)}", lambda: {uncached(app).text for _ in range(12)} == set(names),
          seen=lambda: (uncached(app), service_status(app)))


def fails_visibly(app: str, deployed: Result, cause: str, secret: str) -> None:
    """The deploy has failed, and it, status and doctor name the cause but not the secret."""
    check("the deploy fails", deployed.status == 1 and "service discovery fails" in deployed.text, deployed)
    doctor = atoll("doctor", must=False)
    check("doctor fails", doctor.status == 1, doctor)
    for name, result in ("deploy", deployed), ("status", atoll("status", app)), ("doctor", doctor):
        check(f"{name} says: {cause}", cause in result.text and secret not in result.text, result.text)
