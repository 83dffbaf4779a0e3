"""One organization exhausts the resources of a server in turn, while another one's app takes writes."""

import gzip
import hashlib
import json
import shlex
import shutil
import tarfile
import threading
import time
from contextlib import contextmanager
from pathlib import Path

import downloads
import rig
from disaster import atoll
from guest import Guest
from lab.processes import until
from laptop import ACME, step
from rig import on, run, wait_until

ADDRESS = "198.51.100.10"
DATA = "/var/lib/atoll/node"
TIMEOUT = 600
WRITES_MAX = 100_000
# How long a resource stays exhausted, so that a p99 is not simply the slowest request.
SECONDS = 40
PROGRAM = 'run = ["perl", "web.pl"]\nfiles = ["web.pl"]\n'
CONTAINER = 'build.context = "."\n'
DOCKERFILE = 'FROM scratch\nCOPY --from=atoll-system-tools / /\nCMD ["busybox", "httpd", "-f", "-p", "8080"]\nEXPOSE 8080\n'
# More than is free, in steps that a disk can follow.
FLOOD = "for i in $({0} seq 300); do {0} dd if=/dev/zero bs=1M count=10 2>/dev/null; {0} sleep 0.02; done"


def server(script):
    return on("laptop", f"ssh {ADDRESS} {shlex.quote(script)}")


def volume(size=None):
    return 'volume = [{ name = "data"%s }]\n' % (f', size = "{size}"' if size else "")


def deploy(org, app, keys):
    folder = shutil.copytree(Path(__file__).parent / "ledger", rig.SHARE / org / app, dirs_exist_ok=True)
    rig.write(folder / "Dockerfile", DOCKERFILE)
    rig.write(folder / "atoll.toml", f"""manifest = 1\napp = "{app}"\nregions.ams.min = 1\n[[host]]\nhttps = "optional"
        [service.web]\npublic = true\nmin_healthy_time = "1s"\nenv.PASSWORD = "none"\n{keys}""")
    return atoll(f"deploy -f {app}/atoll.toml 2>&1", org)


def inside(app, script):
    """Runs a script beside an instance of the greedy organization."""
    return atoll(f"exec {app}/web -- sh -c {shlex.quote(script)} 2>&1 || true", "globex")


def curl(app, path, options="", client="inet"):
    """The client stands for another machine, so it does not wait for this one's processors."""
    return run(client, f"{'chrt --fifo 1' * (client == 'inet')} curl -sm 60 {options} -H 'Host: {app}.apps.example.com' 'http://{ADDRESS}{path}'").stdout


class Neighbour:
    def __init__(self):
        self.acknowledged: set[str] = set()
        self.idle_p99: dict[str, float] = {}

    @contextmanager
    def writes_during(self, name):
        """No request may fail. The latencies are only reported, beside those of the first call."""
        writes, reads, stop = [], [], threading.Event()

        def request(path, method):
            body, seconds = curl("shop", path, f"-X{method} -w ' %{{time_total}}'").rsplit(" ", 1)
            return float(seconds) * 1000, body

        def write():
            for number in range(len(self.acknowledged), WRITES_MAX):
                writes.append((*request(f"/write/{number}", "POST"), str(number)))
                reads.append(request("/secret", "GET"))
                if stop.wait(0.05):
                    return

        writer = threading.Thread(target=write)
        writer.start()
        try:
            with step(name):
                yield
        finally:
            stop.set()
            writer.join()
        for kind, results in ("synced writes", writes), ("reads", reads):
            times = sorted(float(result[0]) for result in results)
            p50, p99 = times[len(times) // 2], times[len(times) * 99 // 100]
            ratio = p99 / self.idle_p99.setdefault(kind, p99)
            print(f"    {len(times)} {kind}, p50 {p50:.0f} ms, p99 {p99:.0f} ms ({ratio:.1f} x idle), most {times[-1]:.0f} ms", flush=True)
        assert {body for _, body, _ in writes} == {"written"}, [result for result in writes if result[1] != "written"]
        assert not (failed := [body for _, body in reads if not body.startswith("none\n")]), failed
        self.acknowledged |= {number for _, _, number in writes}

    def check(self):
        page = wait_until("the app serves", TIMEOUT, lambda: curl("shop", "/", "-f"))
        assert self.acknowledged <= set(page.split()), self.acknowledged - set(page.split())


def install(options=""):
    rig.zone([f"*.apps A {ADDRESS}"])
    atoll(f"setup root@{ADDRESS} --zone apps.example.com --region ams {ACME} {options}")


def add_tenants():
    server(r"sed -i '/^\[edge\]/a requests_max = 64' /etc/atoll/node.toml")
    # Under emulation, a successor comes too late for a hot restart.
    server(f"systemctl stop atoll-node && flock -w 120 {DATA}/lock true && systemctl start atoll-node")
    wait_until("the node is back", TIMEOUT, lambda: "alive" in run("laptop", "atoll nodes").stdout)
    for org in "acme", "globex":
        atoll(f"orgs create {org}")
        rig.write(rig.SHARE / f"{org}.token", atoll(f"tokens api create developer --role deploy --org {org}").strip())
    deploy("acme", "shop", PROGRAM + volume("20MiB"))
    deploy("globex", "hog", PROGRAM + volume())
    deploy("globex", "limited", PROGRAM + volume("20MiB") + 'resources.disk = "20MiB"')


def fill(app, folder, dd="dd"):
    output = inside(app, f"{dd} if=/dev/zero of={folder}/log bs=1M count=30")
    assert "No space left" in output, (app, folder, output)


def container_limits():
    wait_until("the host runs images", TIMEOUT, lambda: "can use it" in run("laptop", "atoll doctor -o json").stdout)
    deploy("globex", "box", CONTAINER + volume())
    inside("box", "echo kept >/volumes/data/marker")
    deploy("globex", "box", CONTAINER + volume("20MiB"))
    fill("box", "/volumes/data", "busybox dd")
    deploy("globex", "box", CONTAINER + volume("60MiB"))
    output = inside("box", "cd /volumes/data; busybox dd if=/dev/zero of=log bs=1M count=59 && busybox cat marker")
    assert "kept" in output, output


def disk_quota():
    """With a quota, neither a container nor the build of its image can take the disk, even for a moment."""
    atoll("orgs create initech")
    rig.write(rig.SHARE / "initech.token", atoll("tokens api create developer --role deploy --org initech").strip())
    atoll("orgs quota initech --disk 400MiB --default-disk 20MiB")
    deploy("initech", "cell", CONTAINER)
    before = free_mebibytes()
    output = atoll("exec cell/web -- busybox fallocate -l 900G /log 2>&1 || true", "initech")
    assert "No space left" in output and before - free_mebibytes() < 100, output
    rig.write(rig.SHARE / "initech/cell/Dockerfile", DOCKERFILE + 'RUN ["busybox", "fallocate", "-l", "900G", "/log"]\n')
    output = atoll("deploy -f cell/atoll.toml 2>&1 || true", "initech")
    assert "No space left" in output and before - free_mebibytes() < 400, output


def publish_large_image():
    """Gives the stand-in for Docker Hub the image `large`, whose layer of 3 MB unpacks to 3 GiB."""
    def add_blob(media_type, data):
        digest = hashlib.sha256(data).hexdigest()
        (folder := downloads.images() / "blobs/sha256" / digest[:2] / digest).mkdir(parents=True, exist_ok=True)
        (folder / "data").write_bytes(data)
        return {"mediaType": f"application/vnd.oci.image.{media_type}", "digest": f"sha256:{digest}", "size": len(data)}

    file, zeros, unpacked = tarfile.TarInfo("zeros"), bytes(1 << 20), hashlib.sha256()
    file.size = 3 << 30
    for part in file.tobuf(), *[zeros] * 3073:
        unpacked.update(part)
    layer = add_blob("layer.v1.tar+gzip", gzip.compress(file.tobuf()) + gzip.compress(zeros) * 3073)
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{unpacked.hexdigest()}"]}
    config = {"architecture": on("fra", "dpkg --print-architecture").strip(), "os": "linux", "rootfs": rootfs, "config": {"Cmd": ["/zeros"]}}
    manifest = {"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "layers": [layer]}
    manifest["config"] = add_blob("config.v1+json", json.dumps(config).encode())
    digest = add_blob("manifest.v1+json", json.dumps(manifest).encode())["digest"]
    rig.write(downloads.images() / "repositories/library/large/_manifests/tags/latest/current/link", digest)


def large_image():
    """The engine would unpack it until the disk is full."""
    publish_large_image()
    server(f"fallocate -l {free_mebibytes() - 2500}M /filler")
    rig.write(rig.SHARE / "initech/large/atoll.toml", 'manifest = 2\napp = "large"\nregions.ams.min = 1\n'
              '[service.main]\nimage = "large"\nport = false\n')
    atoll("deploy -f large/atoll.toml --no-wait", "initech")
    free = []

    def has_failed():
        free.append(shutil.disk_usage(rig.root("fra")).free >> 20)
        return len(free) % 20 == 0 and "has no room for it" in atoll("status large 2>&1 || true", "initech")

    until("the pull fails", has_failed, TIMEOUT, 0.05)
    atoll("delete large", "initech")
    assert min(free) > 500, min(free)
    wait_until("the space is back", 60, lambda: free_mebibytes() > 2400)
    server("rm /filler")


def free_mebibytes():
    return int(server(f"df -m --output=avail {DATA}").split()[-1])


def flood(app, file="", cause="outside its volumes", launcher="", script=""):
    wait_until("the app runs", TIMEOUT, lambda: inside(app, "echo up").strip() == "up")
    server("rm -f /filler; sync")
    server(f"fallocate -l {free_mebibytes() - 1700}M /filler")
    inside(app, script or f"{FLOOD.format(launcher)} >{file}")
    wait_until("its output says why", 60, lambda: cause in atoll(f"logs {app}", "globex"))


def deleted_files():
    """A program and a container each write to a file that has no name, once they are told to."""
    script = "(until [ -f /tmp/go ]; do {0} sleep 1; done; exec >/{1}; {0} rm /tmp/go /{1}; " + FLOOD + "; {0} sleep 999) & exec {2}"
    for app, keys, *words in (
        ("spool", 'files = ["web.pl"]', "", "tmp/spool", "perl web.pl"),
        ("boxed-spool", CONTAINER, "busybox", "spool", "busybox httpd -f -p 8080"),
    ):
        server("rm -f /filler")
        deploy("globex", app, f'run = ["sh", "-c", "{script.format(*words).replace("$", "$$")}"]\n{keys}')
        flood(app, script=f"{words[0]} mkdir -p /tmp; : >/tmp/go")


def disk():
    atoll("exec shop/web -- fallocate -l 450M /tmp/idle-cache", "acme")
    flood("hog", "/tmp/log")
    wait_until("the space is back", 60, lambda: free_mebibytes() > 1500)
    flood("hog", "$VOLUME_DATA/log", "its volumes have grown")
    assert free_mebibytes() > 256
    assert "globex/hog/web takes" in run("laptop", "atoll doctor").stdout


def preallocation():
    inside("hog", "echo kept >$VOLUME_DATA/marker; fallocate -n -l 900G $VOLUME_DATA/marker")
    wait_until("the host takes the space back", TIMEOUT, lambda: "allocated and not written" in atoll("logs hog", "globex"))
    assert free_mebibytes() > 1500
    wait_until("the app has its data", TIMEOUT, lambda: inside("hog", "cat $VOLUME_DATA/marker").strip() == "kept")


def repeat(script):
    """A script that runs another one again and again."""
    return f"end=$(($(date +%s) + {SECONDS})); while [ $(date +%s) -lt $end ]; do {script}; done"


def memory():
    """The greedy process is a worker, so its program goes on."""
    assert "137" in (output := inside("hog", repeat("dd if=/dev/zero of=/dev/null bs=900M count=1; echo $?"))), output
    wait_until("its status says why", 60, lambda: "lack of memory" in atoll("status hog 2>&1", "globex"))


def processes():
    """Needs a kernel of its own, whose limit it lowers."""
    server("echo 1000 >/proc/sys/kernel/threads-max")
    wait_until("the host follows", 60, lambda: server("cat /sys/fs/cgroup/atoll.slice/pids.max").strip() == "750")
    script = f"for (1..2000) {{ $pid = fork // last; $pid or sleep 300, exit; push @all, $pid }} sleep {SECONDS}; kill 9, @all; "
    assert 375 < int(count := inside("hog", f"perl -e '{script}1 while wait > 0; print 0+@all'")) < 750, count


BUSY = f"perl -e '$end = time + {SECONDS}; fork for 1..5; 1 while time < $end; 1 while wait > 0'"


def cpu():
    inside("hog", BUSY)


def builds():
    deploy("globex", "busy", f'run = ["perl", "web.pl"]\nbuild.install = "{BUSY}"\n' + volume())


def bandwidth(app="hog"):
    """Needs cgroup v2: version 1 does not know whose pages it writes back."""
    script = repeat("dd if=/dev/zero of=/tmp/flood bs=1M count=200 conv=fsync 2>&1 | tail -1") + "; rm /tmp/flood"
    print("    the flood:", inside(app, script).splitlines()[-1], flush=True)


def bandwidth_in_an_image():
    """The flood then does not hold the journal of the host's file system."""
    deploy("globex", "bounded", PROGRAM + volume() + 'resources.disk = "250MiB"')
    bandwidth("bounded")
    atoll("delete bounded", "globex")


def deploy_and_back_up(size):
    deploy("acme", "shop", PROGRAM + volume(size) + f'env.TIME = "{time.time()}"')
    atoll("backups create shop/web", "acme")


def database():
    """Runs PostgreSQL through a load and a backup, and reports the memory that is left."""
    rig.write(rig.SHARE / "acme/bank/atoll.toml", 'manifest = 2\napp = "bank"\nregions.ams.min = 1\n'
              '[service.idle]\nrun = ["sleep", "infinity"]\nfiles = []\nport = false\n')
    atoll("add postgres --runtime host -f bank/atoll.toml", "acme")
    atoll("deploy -f bank/atoll.toml", "acme")
    atoll("exec bank/db -- sh -c 'pgbench -qis 2 && pgbench -c 4 -T 20'", "acme")
    atoll("backups create bank/db", "acme")
    print(server("grep -e MemTotal -e MemAvailable /proc/meminfo"), flush=True)
    assert server("grep oom_kill /proc/vmstat").split() == ["oom_kill", "0"]


def drill(*first_steps, has_database=False):
    with step("three apps"):
        add_tenants()
    # Its checks go on, and so belong to the idle state.
    if has_database:
        with step("a database"):
            database()
    neighbour = Neighbour()
    with neighbour.writes_during("idle"):
        time.sleep(SECONDS)
    for run_step in first_steps:
        with neighbour.writes_during(run_step.__name__):
            run_step()
    with neighbour.writes_during("hard limits"):
        fill("limited", "$VOLUME_DATA")
        fill("limited", "/tmp")
    with neighbour.writes_during("disk"):
        disk()
    with neighbour.writes_during("a deploy and a backup on that disk"):
        deploy_and_back_up("20MiB")
    atoll("restart hog", "globex")
    inside("hog", "rm $VOLUME_DATA/log")
    server("rm /filler")
    with neighbour.writes_during("preallocation"):
        preallocation()
    with neighbour.writes_during("connections"):
        # From another address, because each client has a share too.
        assert "edge-full" in curl("hog", "/hang/[1-100]", f"-m {SECONDS - 5} -Z --parallel-immediate --parallel-max 100", "laptop")
    with neighbour.writes_during("logs"):
        deploy("globex", "loud", f'run = ["sh", "-c", "timeout {SECONDS} yes line & exec perl web.pl"]\nfiles = ["web.pl"]\n')
        time.sleep(SECONDS)
    with neighbour.writes_during("a larger volume"):
        deploy_and_back_up("200MiB")
    return neighbour


def rent(has_controllers=False):
    rig.rent("fra", ADDRESS, has_controllers=has_controllers)
    rig.machine("fra").bypass_page_cache()
    devices = ["c /dev/loop-control 0600 - - - 10:237", *(f"b /dev/loop{number} 0600 - - - 7:{number}" for number in range(256))]
    rig.write(rig.root("fra") / "etc/tmpfiles.d/loop.conf", "\n".join(devices))
    on("fra", "systemd-tmpfiles --create loop.conf; sync -f /")


def neighbours():
    rent()
    install()
    neighbour = drill()
    with neighbour.writes_during("a container's disk"):
        container_limits()
        flood("box", "/log", launcher="busybox")
    with neighbour.writes_during("a quota of disk"):
        server("rm -f /filler")
        disk_quota()
    with neighbour.writes_during("a large image"):
        large_image()
    with neighbour.writes_during("deleted files"):
        deleted_files()
    with step("a power cut"):
        assert curl("shop", "/write/last") == "written"
        neighbour.acknowledged.add("last")
        server(f"cd $(dirname $(grep -lx last {DATA}/volumes/*/data/ids)); echo lost >unsynced")
        rig.machine("fra").power_off(disk_first=True)
        rig.boot("fra")
        neighbour.check()
        assert "lost" not in server(f"cat {DATA}/volumes/*/data/unsynced || true")
    with step("atoll uninstall"):
        on("fra", "atoll uninstall --yes; rm -r /var/lib/atoll")


def busy_neighbours():
    """The same with this machine's cgroup controllers, under which a nested engine can't run. Apps get 768 MiB."""
    rent(has_controllers=True)
    install("--no-containers")
    reserve = int(server("awk '/MemTotal/ {print $2}' /proc/meminfo")) * 1024 - (768 << 20)
    server(rf"sed -i '/^\[host\]/a memory_reserve_bytes = {reserve}' /etc/atoll/node.toml")
    drill(memory, cpu, builds).check()


def guest_neighbours():
    """The same with cgroup v2 and a kernel of its own, on the smallest server, whose disk writes 40 MiB/s.

    Emulation is too slow for a container to start in time.
    """
    Guest(ADDRESS, memory_mib=1024, has_packages=True, disk_mib_per_s=40).boot()
    install("--no-containers")
    drill(memory, cpu, builds, processes, bandwidth, bandwidth_in_an_image, has_database=True).check()
