"""Backups of volumes in MinIO, which checks every signature."""

import base64
import hashlib
import http.server
import json
import os
import re
import threading
from pathlib import Path
from typing import Any

from harness import Case, Result, atoll, certificates, check, deploy, get, node, request, sh, start, until, write
from packages import MINIO

ENDPOINT = "https://localhost:9000"
BUCKET = f"{ENDPOINT}/backups"
# It serves its volume, so that the case sees what the running instance has.
SERVICE = """
[service.web]
run = ["busybox", "httpd", "-f", "-p", "127.0.0.1:$PORT", "-h", "$VOLUME_DATA"]
public = true
[[service.web.volume]]
name = "data"
[service.web.backup]
keep = 2
"""


def signed(*args: str, service: str = "s3", must: bool = True) -> Result:
    fields = ["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"] if service == "s3" else []
    return sh(["curl", "-sS", "--fail-with-body", "--cacert", "ca.pem", "--aws-sigv4", f"aws:amz:us-east-1:{service}",
               "-u", "rootuser:rootsecret", *fields, *args], must=must)


def keys() -> list[str]:
    """The first page of the bucket's keys."""
    return re.findall("<Key>([^<]+)<", signed(f"{BUCKET}?list-type=2").text)


def profile(name: str, key: str = "rootuser", secret: str = "rootsecret") -> str:
    return f"[{name}]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n"


def platform(*bucket_options: str, **environment: str) -> None:
    """MinIO with a bucket, and an app whose volume has a file."""
    certificates()
    sh("mkdir certs && cp cert.pem certs/public.crt && cp key.pem certs/private.key")
    start("minio", "minio server objects --address 127.0.0.1:9000 --certs-dir certs", MINIO_ROOT_USER="rootuser",
          MINIO_ROOT_PASSWORD="rootsecret", MINIO_UPDATE="off", MINIO_BROWSER="off", **environment)
    until("MinIO answers", lambda: request(f"{ENDPOINT}/minio/health/cluster").status == 200)
    signed("-X", "PUT", *bucket_options, BUCKET)
    write("credentials", profile("default"))
    node(more=f'[control.backups.s3]\nendpoint = "{ENDPOINT}"\nbucket = "backups"\n'
              f'credentials_file = "{Path.cwd()}/credentials"\nca = "{Path.cwd()}/ca.pem"')
    deploy("shop", SERVICE)
    fill(1000)


def volumes_in_use() -> str:
    return next(str(one["id"]) for one in atoll("volumes", "-o", "json").json() if one.get("instance"))


def fill(size: int) -> str:
    """Gives the volume's file new contents, and returns their checksum."""
    rows = os.urandom(size)
    next(Path("data").glob(f"**/volumes/{volumes_in_use()}/data")).joinpath("rows").write_bytes(rows)
    return hashlib.sha256(rows).hexdigest()


def served() -> str:
    Path("served").unlink(missing_ok=True)
    is_served = get("shop", "/rows", "-o", "served").status == 200
    return hashlib.sha256(Path("served").read_bytes()).hexdigest() if is_served else ""


def back_up() -> str:
    """Returns the new backup's id."""
    before = backups()
    atoll("backups", "create", "shop/web")
    [new] = backups() - before
    return new


def backups() -> set[str]:
    return {str(one["id"]) for one in atoll("backups", "shop", "-o", "json").json()}


def restore(backup: str, checksum: str) -> None:
    fill(10)
    atoll("backups", "restore", backup)
    until("the restored file has the same checksum", lambda: served() == checksum)


def remove(volumes: str) -> None:
    check("the bucket has objects", keys())
    atoll("backups", "remove", volumes)
    until("the bucket is empty", lambda: not keys(), seen=keys)


def backup_and_restore() -> None:
    platform()
    volumes, oldest = volumes_in_use(), back_up()
    # Several pack files.
    checksum = fill(40 << 20)
    backup = back_up()
    fill(1000)
    back_up()
    check("the oldest backup is pruned", oldest not in backups() and not any(oldest in key for key in keys()))
    restore(backup, checksum)
    remove(volumes)


def long_lists() -> None:
    platform()
    volumes, checksum = volumes_in_use(), fill(1000)
    backup = back_up()
    # These sort before the snapshot, and push it to the second page.
    signed("-X", "PUT", "-d", "x", f"{BUCKET}/atoll/default/shop/web/{volumes}/snapshots/-[1-1100]")
    check("the first page does not have the snapshot", len(keys()) == 1000 and not any(backup in key for key in keys()))
    restore(backup, checksum)
    remove(volumes)


def credentials() -> None:
    platform()
    response = signed("-d", "Action=AssumeRole&Version=2011-06-15", f"{ENDPOINT}/", service="sts")
    role = dict(re.findall(r"<(\w+)>([^<]+)<", response.text))
    temporary = profile("default", role["AccessKeyId"], role["SecretAccessKey"])
    for what, text, works in [
        ("[default] after another profile", profile("other", "nobody", "nothing") + profile("default"), True),
        ("a withdrawn key", profile("default", "old", "withdrawn"), False),
        ("a session token", f"{temporary}aws_session_token = {role['SessionToken']}\n", True),
        ("one profile with a name of its own", profile("backups"), True),
    ]:
        write("credentials", text)
        done = atoll("backups", "create", "shop/web", must=False)
        if works:
            check(f"{what} works", done.status == 0, done.text)
        else:
            check(f"{what} is refused", done.status != 0 and "answered 403" in done.text, done.text)


def audit_log(port: int) -> list[Any]:
    """Receives MinIO's audit log. The list grows by an entry for each request."""
    entries: list[Any] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            entries.extend(map(json.loads, self.rfile.read(int(self.headers["content-length"])).splitlines()))
            self.send_response_only(200)
            self.end_headers()

    threading.Thread(target=http.server.HTTPServer(("127.0.0.1", port), Handler).serve_forever, daemon=True).start()
    return entries


def object_lock() -> None:
    requests = audit_log(9001)
    platform("-H", "x-amz-bucket-object-lock-enabled: true", MINIO_AUDIT_WEBHOOK_ENABLE="on",
             MINIO_AUDIT_WEBHOOK_ENDPOINT="http://127.0.0.1:9001")
    rule = ("<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>"
            "<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>")
    md5 = base64.b64encode(hashlib.md5(rule.encode()).digest()).decode()
    signed("-X", "PUT", "-H", f"content-md5: {md5}", "-d", rule, f"{BUCKET}?object-lock=")
    volumes = volumes_in_use()
    back_up()
    back_up()
    checksum = fill(1000)
    backup = back_up()
    head = signed("-I", f"{BUCKET}/{keys()[0]}").text
    check("objects are locked", "COMPLIANCE" in head, head)
    restore(backup, checksum)
    remove(volumes)
    check("the locked versions stay", backup in signed(f"{BUCKET}?versions=").text)

    # MinIO verifies the checksum, but unlike AWS it does not demand one.
    def uploads() -> list[Any]:
        return [one for one in requests if one.get("api", {}).get("name") == "PutObject"]

    until("the audit log has the last upload", lambda: any(backup in one["api"]["object"] for one in uploads()))
    signed_fields = {one["requestQuery"]["X-Amz-SignedHeaders"] for one in uploads()}
    check("every upload has a signed Content-MD5", signed_fields == {"content-md5;host"}, signed_fields)


CASES = [
    Case("backup-and-restore", backup_and_restore, [MINIO]),
    Case("long-lists", long_lists, [MINIO]),
    Case("credentials", credentials, [MINIO]),
    Case("object-lock", object_lock, [MINIO]),
]
