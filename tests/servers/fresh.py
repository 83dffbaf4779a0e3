"""Journeys on servers that have only what `atoll setup` installs: builds, containers and a database."""

import json
import shutil
import subprocess

import downloads
import rig
from disaster import disaster
from guest import Guest
from lab import suite
from laptop import ACME, atoll, dns_records, refused, step
from losses import losses
from neighbours import busy_neighbours, guest_neighbours, neighbours
from rig import on, run, wait_until

ADDRESS, IPV6, SECOND = "198.51.100.10", "2001:db8:1::10", "203.0.113.10"
SETUP = f"setup root@{ADDRESS} --zone apps.example.com --region fra {ACME}"
RELEASE = "3a0bc0ae"


def provide_images():
    downloads.add_wheels(suite.ROOT / "tests/servers/accounts/requirements.txt")
    stamp = suite.cache_folder() / "images/built-from"
    if not (stamp.exists() and all(file.read_text() in stamp.read_text() for file in suite.ROOT.glob("tests/images/*/*"))):
        test = "cargo test -p atoll-tests --test system a_dockerfile_is_built -- --ignored".split()
        subprocess.run([suite.TOOLS, "basics", "containers", "busybox", "--", *test], cwd=suite.ROOT, check=True)


def setup(command=SETUP):
    output = atoll(f"{command} 2>&1")
    assert "answered through the edge" in output and "Dockerfiles won't build" not in output, output
    rig.zone(dns_records(output))
    wait_until("the self-test leaves no volume", 120, lambda: "self-test" not in atoll("volumes -A -o json"))
    return output


def get(app, path, options=""):
    return run("laptop", f"curl -sm 30 {options} --cacert /share/acme-root.pem https://{app}.apps.example.com{path}").stdout.strip()


def accounts():
    with step("atoll launch, with PostgreSQL"):
        on("laptop", "cd /share/accounts; atoll launch --yes")
        wait_until("the app serves", 180, lambda: get("accounts", "/sign-in/ann") == "0")
    with step("a backup, and a power cut"):
        assert get("accounts", "/sign-up/ann") == "1"
        on("laptop", "atoll backups create accounts/db")
        assert get("accounts", "/sign-up/bob") == "1"
        cut_power()
        wait_until("the user signs in again", 600, lambda: get("accounts", "/sign-in/ann") == "1")
        assert get("accounts", "/sign-in/bob") == "1"
        assert json.loads(on("laptop", "atoll backups accounts -o json"))


def cut_power():
    rig.off("fra")
    rig.boot("fra")


def syntax():
    """The third build has the first one's inputs, where a cache that ignores mounted files gives the second one's."""
    folder = rig.SHARE / "syntax"
    dockerfile = (folder / "Dockerfile").read_text()
    on("laptop", "printf 12345 | atoll secrets set token")
    for number, text in enumerate(["one", "two", "one"]):
        with step("a Dockerfile with BuildKit's syntax"):
            rig.write(folder / "files/kept/text", text)
            rig.write(folder / "Dockerfile", dockerfile.replace("echo one", f"echo {text}") + f"LABEL build={number}\n")
            on("laptop", "cd /share/syntax; atoll deploy")
            wait_until("the app has its certificate", 90, lambda: get("syntax", "/processor"))
            pages = {name: get("syntax", f"/of-{name}?{number}") for name in ("stage", "context", "untyped", "heredoc")}
            assert set(pages.values()) == {text}, pages
    with step("a power cut right after a deploy"):
        cut_power()
        wait_until("the image is whole", 120, lambda: get("syntax", "/of-stage?cut") == "one")
    with step("a cancelled build leaves no process"):
        rig.write(folder / "Dockerfile", "FROM scratch\nCOPY --from=atoll-system-tools / /\nRUN busybox sleep 567\n")
        with subprocess.Popen(rig.command("laptop", "cd /share/syntax; timeout 120 atoll deploy >/dev/null 2>&1")):
            pid = wait_until("the step runs", 90, lambda: run("fra", "pgrep -xf 'busybox sleep 567'").stdout.strip())
            assert "/atoll-build-" in on("fra", f"cat /proc/{pid}/cgroup")
            on("laptop", "cd /share/syntax; atoll deploy --cancel")
            wait_until("the step has ended", 60, lambda: run("fra", f"test -e /proc/{pid}").returncode)


def settings():
    move = "atoll platform set backups.folder=/var/backups/atoll/new"
    refused("laptop", move, "stay in /var/backups/atoll", "--yes")
    on("laptop", f"{move} --yes")
    wait_until("the new storage has a backup", 120, lambda: run("fra", "find /var/backups/atoll/new -path '*/snapshots/*'").stdout)


def failed_restore():
    backup = wait_until("a backup", 60, lambda: json.loads(on("laptop", "atoll backups create accounts/db && atoll backups -o json")))[-1]["id"]
    on("fra", "cd /var/backups/atoll; mv new away")
    refused("laptop", f"atoll backups restore {backup}", "keeps its present data")
    assert get("accounts", "/sign-up/eve") == "1"
    on("fra", "cd /var/backups/atoll; rm -rf new; mv away new")
    wait_until("a later attempt succeeds", 120, lambda: "replaced" in on("laptop", "atoll volumes"))
    assert [one["instance"] for one in json.loads(on("laptop", "atoll volumes -o json")) if one["state"] == "replaced"] == [None]
    assert get("accounts", "/sign-in/eve") == "1"


def other_release():
    release = rig.WORK / "release"
    release.write_text("13" if release.read_text() == "12" else "12")
    rig.rent("was", SECOND)
    refused("laptop", f"atoll nodes add root@{SECOND} --region was --control", "3.4", "3.5", "nothing was changed")
    assert not (rig.root("was") / "etc/atoll").exists()
    join_without_ssh()


def join_without_ssh():
    command = rig.command("laptop", "timeout 900 atoll nodes add --region was --wait")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as waiting:
        assert waiting.stdout
        on("laptop", f"scp /usr/local/bin/atoll /usr/local/bin/atoll-sidecar root@{SECOND}:")
        on("was", f"/root/{waiting.stdout.readline()}")
        _, notes = waiting.communicate()
    assert waiting.returncode == 0 and "answered through the edge" in notes, notes


def apps():
    with step("atoll setup on a dual-stack server"):
        rig.rent("fra", ADDRESS)
        rig.assign_ipv6("fra", IPV6)
        rig.assign_ipv6("laptop", "2001:db8:2::10")
        assert dns_records(setup()) == [f"*.apps.example.com. A {ADDRESS}", f"*.apps.example.com. AAAA {IPV6}"]
    accounts()
    assert [get("accounts", "/sign-in/ann", family) for family in ("-4", "-6")] == ["1", "1"]
    assert "/libpod/containers" in (waits := on("fra", "journalctl -u podman | grep /wait")) and "/v1." not in waits, waits
    syntax()
    with step("atoll platform set"):
        settings()
    with step("a restore that has failed changes nothing later"):
        failed_restore()
    with step("a server with the other release of Debian"):
        other_release()


def upgraded():
    commit = subprocess.check_output(["git", "rev-parse", RELEASE], cwd=suite.ROOT, text=True).strip()
    if not (program := suite.cache_folder() / "releases" / commit / "atoll").exists():
        subprocess.run([suite.ROOT / "tests/upgrade/run", "--short"], check=True)
    shutil.copy(program, rig.SHARE / "earlier")
    with step("the earlier release's setup"):
        rig.rent("fra", ADDRESS)
        on("laptop", f"/share/earlier {SETUP} && cd /share/hello && /share/earlier deploy")
    with step("atoll upgrade, and setup again"):
        atoll("upgrade /usr/local/bin/atoll --sha256 $(sha256sum </usr/local/bin/atoll | cut -c1-64)")
        setup()
        assert get("hello", "/", "-k") == "hello"
    accounts()


def ipv6():
    """A dual-stack server joins a platform that has only IPv6."""
    rig.assign_ipv6("laptop", "2001:db8:2::10")
    for name, address, second in ("fra", ADDRESS, IPV6), ("was", SECOND, "2001:db8:3::10"):
        rig.rent(name, address)
        rig.assign_ipv6(name, second)
    rig.sh(f"ip -4 -n {rig.ns('fra')} addr flush dev eth0")
    output = atoll(f"setup root@{IPV6} --zone apps.example.com --region fra --acme off --no-containers")
    assert dns_records(output) == [f"*.apps.example.com. AAAA {IPV6}"], output
    assert run("fra", "command -v podman").returncode
    refused("laptop", f"atoll nodes add root@{SECOND} --region was --public-address {SECOND}", "IPv6")
    setup(f"nodes add root@{SECOND} --region was --control")
    on("laptop", "cd /share/hello; atoll deploy")
    assert [get("hello", "/", f"-k {family}") for family in ("-4", "-6")] == ["hello"] * 2


def guest():
    """The self-test stands for an app, because emulation is too slow for pip and for the checks of PostgreSQL."""
    with step("Debian 13 boots in QEMU"):
        server = Guest(ADDRESS)
        server.boot()
        assert server.run("stat -fc %T /sys/fs/cgroup; cat /sys/module/apparmor/parameters/enabled").split() == ["cgroup2fs", "Y"]
    with step("atoll setup"):
        setup()
    with step("a power cut"):
        server.cut_power()
        wait_until("the host builds and runs images again", 900, lambda: "can use it" in run("laptop", "atoll doctor -o json").stdout)


JOURNEYS = {journey.__name__.replace("_", "-"): journey for journey in (apps, upgraded, ipv6, guest, disaster, losses, neighbours, busy_neighbours, guest_neighbours)}
