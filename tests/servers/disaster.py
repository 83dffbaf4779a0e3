"""Follows docs/operate/backup-and-restore.md: all servers and the laptop are lost, and MinIO brings them back."""

import json
import os
import re
import shutil
import threading
import time
from pathlib import Path

import rig
from integrations.packages import MINIO
from lab import debian, suite
from laptop import ACME, dns_records, refused, step
from rig import on, run, wait_until

ENDPOINT = "https://acme.example.com:9000"
BUCKET = f"s3://acme --s3-credentials s3.ini --s3-endpoint {ENDPOINT}"
LOST = {"fra": "198.51.100.10", "was": "203.0.113.10", "sin": "192.0.2.10"}
NEW = {"fra": "198.51.100.20", "was": "203.0.113.20", "sin": "192.0.2.20"}
# Each organization has an app of its own name, with so many instances in this region.
LEDGERS = {"acme": ("was", 1), "globex": ("sin", 2)}
REHEARSAL = "--context rehearsal.apps.example.com"
WRITES_MAX = 10_000


def atoll(arguments, org=None):
    token = f"ATOLL_TOKEN=$(cat /share/{org}.token)" if org else ""
    return on("laptop", f"cd /share/{org or ''}; {token} atoll {arguments}")


def get(app, address, path="/"):
    name = f"{app}.apps.example.com"
    return run("inet", f"curl -sfm 10 --cacert {rig.SHARE}/acme-root.pem --resolve {name}:443:{address} https://{name}{path}").stdout


def start_bucket():
    folder = rig.WORK / "inet"
    (folder / "objects/acme").mkdir(parents=True)
    for source, name in ("api.pem", "public.crt"), ("api.key", "private.key"):
        rig.write(folder / "certs" / name, (folder / source).read_text())
    command = [MINIO.folder / "bin/minio", "server", folder / "objects", "--address", f"{rig.INET}:9000", "--certs-dir", folder / "certs"]
    settings = {"MINIO_ROOT_USER": "rootuser", "MINIO_ROOT_PASSWORD": "rootsecret", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    minio = rig.background("minio", "inet", command, HOME=folder, **settings)
    minio.wait_until("MinIO answers", lambda: run("laptop", f"curl -sf {ENDPOINT}/minio/health/cluster").returncode == 0)
    rig.write(rig.SHARE / "s3.ini", "aws_access_key_id = rootuser\naws_secret_access_key = rootsecret\n")


def objects():
    """MinIO's files, with the times of their last change."""
    return {path: path.stat().st_mtime_ns for path in (rig.WORK / "inet/objects/acme").rglob("xl.meta")}


def deploy(name, source, changes, org=None):
    folder = shutil.copytree(Path(__file__).parent / source, rig.SHARE / name, dirs_exist_ok=True)
    manifest = (folder / "atoll.toml").read_text().replace(f'"{source}"', f'"{name}"')
    (folder / "atoll.toml").write_text(re.sub(r"\w+ = \{ min = 1 \}", changes, manifest))
    atoll(f"deploy -f /share/{name}/atoll.toml", org)
    wait_until(f"{name} has the CA's certificate", 90, lambda: get(name, LOST["fra"]))


def install():
    for region, address in LOST.items():
        rig.rent(region, address)
    rig.zone([f"*.apps A {LOST['fra']}"])
    setup = f"setup root@{LOST['fra']} --zone apps.example.com --region fra {ACME} --no-containers --backups {BUCKET}"
    key = json.loads(atoll(f"{setup} -o json"))["recovery_key"]
    # As an editor on Windows saves it.
    rig.write(rig.SHARE / "key.txt", f"\ufeff{key}\r\n")
    for region in "was", "sin":
        atoll(f"nodes add root@{LOST[region]} --region {region} --control --no-containers")
    deploy("hello", "hello", "was = { min = 1 }")
    for org, (region, count) in LEDGERS.items():
        atoll(f"orgs create {org}")
        token = json.loads(atoll(f"tokens api create developer --role deploy --org {org} -o json"))["token"]
        rig.write(rig.SHARE / f"{org}.token", token)
        (rig.SHARE / org).mkdir()
        atoll(f"secrets set password <<<of-{org}", org)
        deploy(org, "ledger", f"{region} = {{ min = {count} }}", org)


def back_up_under_load():
    """Returns each organization's writes that were acknowledged before the backup began."""
    acknowledged: dict[str, set[str]] = {org: set() for org in LEDGERS}
    stop = threading.Event()

    def write():
        for number in range(WRITES_MAX):
            for org, ids in acknowledged.items():
                if get(org, LOST["fra"], f"/write/{number}") == "written":
                    ids.add(str(number))
            if stop.wait(0.1):
                return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_until("there are writes", 90, lambda: min(map(len, acknowledged.values())) >= 20)
        atoll("platform backup")
        before = {org: set(ids) for org, ids in acknowledged.items()}
        # Control's backup may not know these yet.
        for org in LEDGERS:
            atoll(f"backups create {org}/web", org)
        for region in LOST:
            rig.lose(region)
    finally:
        stop.set()
        writer.join()
    return before


def check_data(org, address, expected):
    """Each instance has a part of the writes."""
    missing = expected | {f"of-{org}"}

    def has_all():
        missing.difference_update(get(org, address).split())
        return not missing

    wait_until(f"{org} has its secret and its {len(expected)} writes at {address}", 60, has_all)


def restore_command(address, key="key.txt"):
    return f"setup root@{address} --restore {BUCKET} --recovery-key {key} --no-containers"


def bad_input(address):
    rig.write(rig.SHARE / "wrong.txt", "0" * 64)
    for command, message in (
        (restore_command(address, "wrong.txt"), "not the recovery key"),
        (restore_command(address).replace("s3://acme", "s3://acme/other"), "no backup of control"),
        (restore_command(address), "still runs"),
        (restore_command(LOST["fra"]), "belongs to a platform"),
        (f"setup root@{address} --zone other.example.com --acme off --backups {BUCKET}", "another key"),
    ):
        refused("laptop", f"cd /share; atoll {command}", message)
    atoll("platform set backups.s3.prefix=other --yes")
    refused("laptop", f"cd /share; atoll {restore_command(address)} --dry-run", "these backups are outdated")
    atoll("platform set backups.s3.prefix=atoll --yes")
    change_storage(address)
    on("spare", "test ! -e /var/lib/atoll -a ! -e /etc/atoll")


def change_storage(address):
    """The platform leaves a bucket that is down, for one with a copy, and returns with a copy of that."""
    def copy(source, target):
        shutil.rmtree(folder / target, ignore_errors=True)
        shutil.copytree(folder / source, folder / target)

    def is_backed_up():
        findings = json.loads(run("laptop", "atoll doctor -o json").stdout or "{}").get("findings", [])
        return any((finding["check"], finding["severity"]) == ("control-backup", "ok") for finding in findings)

    folder = rig.WORK / "inet/objects"
    atoll("platform backup")
    copy("acme", "second")
    (folder / "acme").rename(folder / "away")
    assert "keeps trying" in atoll("platform set backups.s3.bucket=second --yes 2>&1")
    (folder / "away").rename(folder / "acme")
    dry_run = f"cd /share; atoll {restore_command(address)} --dry-run"
    wait_until("the first bucket is marked", 90, lambda: "these backups are outdated" in run("laptop", dry_run).stderr)
    atoll("platform backup")
    copy("second", "acme")
    atoll("platform set backups.s3.bucket=acme --yes")
    wait_until("control backs itself up unasked", 90, is_backed_up)


def rehearse(address, writes):
    before = objects()
    found = json.loads(atoll(f"{restore_command(address)} --dry-run -o json"))["backup"]
    assert found["apps"] == ["acme/acme", "default/hello", "globex/globex"], found
    began_ms = time.time() * 1000
    summary = json.loads(atoll(f"{restore_command(address)} --rehearsal --map-region was=fra -o json"))
    assert (summary["dns_records"], summary["recovery"]["missing_regions"]) == ([], ["sin"]), summary
    check_data("acme", address, writes["acme"])
    wait_until("an app of the mapped region answers", 60, lambda: get("hello", address) == "hello")
    manifest = (rig.SHARE / "acme/atoll.toml").read_text()
    (rig.SHARE / "acme/later.toml").write_text(manifest.replace('app = "acme"', 'app = "later"'))
    atoll(f"deploy -f later.toml {REHEARSAL}", "acme")
    assert [one["region"] for one in json.loads(atoll(f"volumes later {REHEARSAL} -o json", "acme"))] == ["fra"]
    assert get("globex", address) == "", "it must not start without its data"
    refused("laptop", f"atoll platform backup {REHEARSAL}", "only reads the bucket")
    assert 'current = "apps.example.com"' in on("laptop", "cat ~/.config/atoll/contexts.toml")
    # A schedule that was followed would have started a job within a minute.
    time.sleep(max(0, began_ms / 1000 + 65 - time.time()))
    assert all(job["created_ms"] < began_ms for job in json.loads(atoll(f"jobs acme {REHEARSAL} -o json", "acme")))
    assert objects() == before


def replace_laptop():
    programs = shutil.copytree(rig.root("laptop") / "usr/local/bin", rig.WORK / "programs")
    rig.lose("laptop")
    rig.rent("laptop", "198.18.0.20", image=debian.LAPTOP)
    shutil.copytree(programs, rig.root("laptop") / "usr/local/bin", dirs_exist_ok=True)


def recover():
    """Types the runbook's commands."""
    runbook = (suite.ROOT / "docs/operate/backup-and-restore.md").read_text().split("## If everything is lost")[1]
    commands = re.findall(r"^    atoll (.*)$", runbook.split("\n#")[0], re.MULTILINE)
    assert len(commands) == 3, commands
    records = []
    for command in commands:
        with step(f"atoll {command}"):
            endpoint = f"--s3-endpoint {ENDPOINT}" if command.startswith("setup") else ""
            output = atoll(f"{command} {endpoint} --no-containers 2>&1")
        records += dns_records(output)
    assert "the recovery is complete" in output, output
    rig.zone(records)


def largest_pack():
    packs = [path.parent for path in objects() if "/.control/data/" in str(path)]
    return max(packs, key=lambda pack: sum(file.stat().st_size for file in pack.rglob("*")))


def second_loss(address):
    """Control's backup is older than a service's volumes, lacks an app's file, and the lost servers return."""
    with step("a large app, and a restore after control's backup"):
        rig.write(rig.SHARE / "hello/web.pl", (rig.SHARE / "hello/web.pl").read_text() + "__END__\n" + os.urandom(4 << 20).hex())
        atoll("deploy -f hello/atoll.toml")
        atoll("platform backup")
        pack = largest_pack()
        atoll("platform backup")
        rig.rent("spare", address)
        outdated = json.loads(atoll(f"{restore_command(address)} --dry-run -o json"))["backup"]["backup"]
        atoll(f"backups restore {newest_backup()}", "acme")
        wait_until("the app accepts a write", 60, lambda: get("acme", NEW["fra"], "/write/latest") == "written")
        atoll("backups create acme/web", "acme")
        latest = newest_backup()
        for region in NEW:
            rig.off(region)
        shutil.rmtree(pack)
    with step("a recovery from that backup"):
        command = f"cd /share; atoll {restore_command(address)} --region was --control-backup {outdated} --skip-damaged-files"
        refused("laptop", command, "uploads/default were damaged", "after control's last backup")
        assert get("acme", address) == "", "it must not start with older data"
        assert "atoll backups restore" in atoll("status acme 2>&1", "acme")
        refused("laptop", "ATOLL_TOKEN=$(cat /share/acme.token) atoll doctor -a acme", "waits for its data")
        atoll(f"backups restore {latest}", "acme")
        check_data("acme", address, {"latest"})
        atoll("deploy -f hello/atoll.toml")
        wait_until("the damaged app answers again", 120, lambda: get("hello", address) == "hello")
        atoll("platform recover")
    with step("the earlier servers return"):
        boot_ms = time.time() * 1000
        rig.boot(*NEW)
        wait_until("their control answers", 90, lambda: run("fra", "atoll nodes").returncode == 0)
        refused("fra", "ATOLL_TOKEN=$(cat /share/acme.token) atoll backups create acme/web", "restored on other servers")
        refused("fra", "ATOLL_TOKEN=$(cat /share/acme.token) atoll restart acme", "restored on other servers")
        jobs = json.loads(on("fra", "ATOLL_TOKEN=$(cat /share/acme.token) atoll jobs acme -o json"))
        assert all(job["created_ms"] < boot_ms for job in jobs), jobs


def surviving_host(address, survivor):
    """A host survives control, whose backup is from before a restore on that host."""
    with step("a host without control, and a restore there after control's backup"):
        for region in NEW:
            rig.lose(region)
        rig.rent("sin", survivor)
        atoll(f"nodes add root@{survivor} --region sin --no-containers")
        [volumes] = [one for one in json.loads(atoll("volumes -o json", "acme")) if one["state"] == "used"]
        atoll(f"volumes move {volumes['id']} --to sin", "acme")
        atoll("platform backup")
        rig.rent("was", address)
        outdated = json.loads(atoll(f"{restore_command(address)} --dry-run -o json"))["backup"]["backup"]
        restored = json.loads(atoll(f"backups restore {newest_backup()} -o json", "acme"))["id"]
        wait_until("the app accepts a write", 60, lambda: get("acme", survivor, "/write/survivor") == "written")
        rig.lose("spare")
    with step("its owner chooses the volumes"):
        atoll(f"{restore_command(address)} --control-backup {outdated}")
        refused("laptop", f"atoll nodes add root@{survivor} --region sin --no-containers", "atoll volumes use")
        assert get("acme", address) == "", "it must not start with older data"
        wait_until("the newer volumes are listed", 60, lambda: restored in volume_ids())
        choice, tenant = f"atoll volumes use {restored}", "ATOLL_TOKEN=$(cat /share/acme.token) atoll"
        assert choice in atoll("status acme 2>&1", "acme")
        refused("laptop", f"{tenant} restart acme/web", choice)
        refused("laptop", f"{tenant} volumes remove {volumes['id']}", "would start empty")
        refused("laptop", f"{tenant} backups create acme/web", "recovery")
        atoll(f"volumes use {restored}", "acme")
        check_data("acme", address, {"latest", "survivor"})
        check_data("globex", address, set())
        atoll("platform recover")


def loss_after_restore(address, others):
    with step("a loss right after the restore of an older backup"):
        atoll("backups create acme/web", "acme")
        good = newest_backup()
        wait_until("the app accepts a write", 60, lambda: get("acme", others["sin"], "/write/mistake") == "written")
        atoll("backups create acme/web", "acme")
        atoll(f"backups restore {good}", "acme")
        for name in others:
            rig.lose(name)
        rig.rent("spare", address)
        command = f"{restore_command(address)} --region sin"
        interrupt(command, "no longer runs", "! -e /etc/atoll")
        interrupt(command, "setting up", "-e /var/lib/atoll/node/control.redb")
        assert "no longer runs" in atoll(f"{command} 2>&1"), "the platform may have returned meanwhile"
        check_data("acme", address, {"survivor"})
        assert "mistake" not in get("acme", address)


def interrupt(command, line, condition):
    """Ends a recovery on the laptop once it has printed `line`, and tests what it leaves on the server."""
    on("laptop", f"cd /share; : >/root/output; setsid atoll {command} >/root/output 2>&1 </dev/null & echo $! >/root/pid")
    wait_until(line, 240, lambda: line in on("laptop", "cat /root/output"))
    on("laptop", "kill -- -$(cat /root/pid)")
    on("spare", f"flock -w 300 /run/atoll-setup.lock test {condition}")
    wait_until("the copy of the key is gone", 30, lambda: "atoll-setup" not in on("spare", "ls /var/lib"))


def volume_ids():
    return [one["id"] for one in json.loads(atoll("volumes -o json", "acme"))]


def newest_backup():
    return json.loads(atoll("backups acme -o json", "acme"))[0]["id"]


def disaster():
    start_bucket()
    with step("three servers, a bucket and two organizations"):
        install()
    spare = "198.51.100.30"
    with step("a wrong key, a wrong prefix, and a platform that still runs"):
        rig.rent("spare", spare)
        bad_input(spare)
    with step("backups under load, and the loss of all servers"):
        writes = back_up_under_load()
    with step("a rehearsal"):
        rehearse(spare, writes)
        rig.lose("spare")
    replace_laptop()
    for region, address in NEW.items():
        rig.rent(region, address)
    recover()
    with step("a power cut of all three"):
        for region in NEW:
            rig.off(region)
        rig.boot(*NEW)
        for address in NEW.values():
            wait_until("the apps answer", 120, lambda address=address: get("hello", address) == "hello")
            for org, expected in writes.items():
                check_data(org, address, expected)
        print("  writes that came back:", {org: len(ids) for org, ids in writes.items()})
    with step("the same command again, and new backups"):
        wait_until("control answers", 90, lambda: run("laptop", "atoll nodes").returncode == 0)
        assert get("acme", NEW["fra"], "/write/later") == "written"
        assert json.loads(atoll(f"{restore_command(NEW['fra'])} -o json"))["steps"] == []
        check_data("acme", NEW["fra"], {"later"})
        atoll("platform backup")
    second_loss("203.0.113.30")
    last = {"was": "203.0.113.40", "sin": "192.0.2.40"}
    surviving_host(last["was"], last["sin"])
    loss_after_restore("192.0.2.50", last)
