"""PostgreSQL's clients, through a port of the edge's machine: transfers between accounts, and an open transaction."""

import itertools
import subprocess
import time
from pathlib import Path

from lab.processes import attempt, run
from layout import ADDRESSES, EDGE, POSTGRES_PORT
from streams import INTERVAL_S, SECONDS_MAX

# A lost client can keep its locks for 90 s. With this many accounts, no other transfer needs them meanwhile.
ACCOUNTS = 1000
BALANCE = 100
TRANSFER_NUMBERS = itertools.count()


def psql(port, *statements):
    """Each statement takes a round trip of its own."""
    # The program on the PATH is a Perl script, which takes longer than a transfer.
    program = max(Path("/usr/lib/postgresql").glob("*/bin/psql"))
    server = f"host={ADDRESSES[EDGE]} port={port} user=app dbname=postgres sslmode=disable gssencmode=disable"
    return [program, "-XqAt", "-v", "ON_ERROR_STOP=1", server, *(f"--command={statement}" for statement in statements)]


def create_tables():
    run(
        *psql(
            POSTGRES_PORT,
            "create table transfers (id text)",
            "create table steps ()",
            f"create table accounts as select generate_series(0, {ACCOUNTS - 1}) id, {BALANCE} balance",
        ),
        timeout_s=60,
    )


def transfer(port, identifier, timeout_s):
    """Returns whether the commit was acknowledged."""
    number = next(TRANSFER_NUMBERS)
    payer, amount = 2 * number % ACCOUNTS, 1 + number % 9
    command = psql(
        port,
        "begin",
        f"update accounts set balance = balance - {amount} where id = {payer}",
        f"update accounts set balance = balance + {amount} where id = {payer + 1}",
        f"insert into transfers values ('{identifier}')",
        "commit",
    )
    try:
        return attempt(*command, timeout_s=timeout_s).returncode == 0
    except subprocess.TimeoutExpired:
        return False


def open_transaction(port):
    """A source of numbers. It never commits, so it counts only its own rows."""
    pipe = subprocess.PIPE
    with subprocess.Popen(psql(port), stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, bufsize=0) as client:
        assert client.stdin and client.stdout
        try:
            client.stdin.write(b"begin;\n")
            for _ in range(int(SECONDS_MAX / INTERVAL_S)):
                client.stdin.write(b"insert into steps default values returning (select count(*) from steps);\n")
                yield client.stdout.readline()
                time.sleep(INTERVAL_S)
        finally:
            client.kill()


def read_back():
    """Returns the ids of the committed transfers, and by how much the sum of all accounts has changed."""
    total, *identifiers = run(
        *psql(POSTGRES_PORT, "select sum(balance) from accounts", "select id from transfers"), timeout_s=60
    ).split()
    return identifiers, int(total) - ACCOUNTS * BALANCE
