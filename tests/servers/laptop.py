"""The operator's side of a scenario: the laptop's commands, and what the guide has them do by hand."""

import re
import time
from contextlib import contextmanager

from rig import on, run

ACME = "--yes --acme https://acme.example.com:14000/dir --acme-root /share/acme-api.pem"


def atoll(arguments):
    return on("laptop", f"cd /share/shop; atoll {arguments}")


def refused(machine, command, *words):
    """The command fails, and its message has these words."""
    done = run(machine, command)
    text = done.stdout + done.stderr
    assert done.returncode and all(word in text for word in words), f"{command}: {done.returncode}\n{text}"
    return done.returncode


def dns_records(output):
    return re.findall(r"^  (\S+\. (?:A|AAAA|NS) \S+)$", output, re.MULTILINE)


@contextmanager
def step(name):
    began = time.monotonic()
    yield
    print(f"  {name}: {time.monotonic() - began:.0f} s")
