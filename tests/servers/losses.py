"""Follows the runbooks for a lost server and a lost quorum, without a bucket. Power is cut right after each success."""

import json
import re

import rig
from disaster import LOST, NEW, atoll, check_data, deploy, get, newest_backup
from lab import suite
from laptop import ACME, refused, step
from rig import on, run, wait_until


def runbook(page, heading):
    text = (suite.ROOT / "docs/operate" / page).read_text().split(f"# {heading}\n")[1].split("\n#")[0]
    commands = re.findall(r"^    (\S.*)$", text, re.MULTILINE)
    assert commands, heading
    return commands


def wait_for_voters(count):
    def has_voters():
        result = run("laptop", "atoll nodes -o json")
        seats = [node["control"] for node in json.loads(result.stdout) if node["control"]] if not result.returncode else []
        return sum(seat["etcd"] == "voter" and not seat["etcd_problem"] for seat in seats) == count

    wait_until(f"{count} voters work", 120, has_voters)


def cut_power(*regions):
    for region in regions:
        rig.off(region)
    rig.boot(*regions)
    wait_for_voters(len(regions))


def write(identifier):
    wait_until("the app accepts a write", 90, lambda: get("acme", LOST["fra"], f"/write/{identifier}") == "written")


def install():
    """`was` leads, and has the volume."""
    for region, address in LOST.items():
        rig.rent(region, address)
    rig.zone([f"*.apps A {LOST['fra']}"])
    atoll(f"setup root@{LOST['was']} --zone apps.example.com --region was {ACME} --no-containers")
    for region in "fra", "sin":
        atoll(f"nodes add root@{LOST[region]} --region {region} --control --no-containers")
    wait_for_voters(3)
    atoll("orgs create acme")
    rig.write(rig.SHARE / "acme.token", atoll("tokens api create developer --role deploy --org acme").strip())
    (rig.SHARE / "acme").mkdir()
    atoll("secrets set password <<<of-acme", "acme")


def lose_server():
    with step("a deploy and a backup while sin is off"):
        rig.off("sin")
        deploy("acme", "ledger", "was = { min = 1 }", "acme")
        write("first")
        on("was", "cd /var/lib/atoll/node/volumes/*/data; mkdir shared; chown --reference=. shared; chmod 2775 shared")
        atoll("backups create acme/web", "acme")
    with step("the leader is lost, and the only copy loses its power"):
        rig.off("fra")
        rig.lose("was")
        rig.boot("fra")
        wait_until("commands name the cause", 90, lambda: "no quorum" in run("laptop", "atoll nodes").stderr)
        refused("laptop", "atoll doctor", "no quorum")
        rig.boot("sin")
        wait_for_voters(2)
    with step("the runbook for a lost server"):
        rig.rent("was", NEW["was"])
        for command in runbook("backup-and-restore.md", "If a server is lost"):
            on("laptop", f"{command} {'--no-containers' if ' add ' in command else '--yes'}")
        wait_for_voters(3)
        atoll(f"backups restore {newest_backup()}", "acme")
        cut_power("was", "fra", "sin")
        check_data("acme", LOST["fra"], {"first"})


def move_and_download():
    with step("a move"):
        write("second")
        [volumes] = [one for one in json.loads(atoll("volumes -o json", "acme")) if one["state"] == "used"]
        atoll(f"volumes move {volumes['id']} --to fra", "acme")
        cut_power("fra", "was", "sin")
        check_data("acme", LOST["fra"], {"first", "second"})
        assert on("fra", "stat -c %a /var/lib/atoll/node/volumes/*/data/shared").split() == ["2775"]
    with step("a download"):
        atoll("backups create acme/web", "acme")
        atoll(f"backups download {newest_backup()} /root/acme.tar", "acme")
        rig.off("laptop")
        rig.boot("laptop")
        assert set(on("laptop", "tar xOf /root/acme.tar data/ids").split()) == {"first", "second"}


def damage():
    [leader] = [node["region"] for node in json.loads(atoll("nodes -o json")) if (node["control"] or {}).get("leads")]
    [volumes] = [one["id"] for one in json.loads(atoll("volumes -o json", "acme")) if one["state"] == "used"]
    repository = f"/var/backups/atoll/acme/acme/web/{volumes}"
    for script, command in ('rm "$pack"', "create"), ('echo rot 1<>"$pack"', "verify"):
        with step(f"`{script}` on the leader, and `backups {command}`"):
            checksums = on(leader, f"sha256sum {repository}/data/*/*")
            on(leader, f"for pack in {repository}/data/*/*; do {script}; done")
            atoll(f"backups {command} acme/web", "acme")
            for region in LOST:
                on(region, f"sha256sum --check <<<'{checksums.strip()}'")


def lose_quorum():
    with step("the runbook for a lost quorum"):
        rig.lose("was")
        rig.lose("sin")
        rig.write(rig.SHARE / "passphrase", "correct horse")
        stop, backup, restore, start = runbook("high-availability.md", "If the quorum is lost for good")
        for command in backup, f"{restore} --yes":
            on("fra", f"{stop} && {command} --passphrase-file /share/passphrase")
            rig.off("fra")
            rig.boot("fra")
        on("fra", start)
        wait_until("control answers", 120, lambda: run("laptop", "atoll nodes").returncode == 0)
        for node in "was1-b", "sin1-a":
            atoll(f"nodes remove {node} --yes")
        check_data("acme", LOST["fra"], {"first", "second"})
        atoll("backups verify acme/web", "acme")


def losses():
    with step("three servers"):
        install()
    lose_server()
    move_and_download()
    damage()
    lose_quorum()
