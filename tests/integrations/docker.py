"""Containers on a host whose engine is Docker."""

import contextlib
import functools
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

from harness import ATOLL, Case, Result, atoll, check, deploy, get, node, sh, start, stop, until, write
from packages import debian
from registry import PASSWORD, REGISTRY, push_image, service, start_registry

DOCKER_20 = debian("Docker", "bookworm", "docker.io", "containerd", "runc")
DOCKER_26 = debian("Docker", "trixie", "docker.io", "docker-cli", "containerd")
# That of Debian 13 needs a newer libc than Debian 12 has.
RUNC = debian("runc", "bookworm", "runc")
# Only the cases of `stock` have an init: the others show that containers run without one.
TINI = debian("tini", "bookworm", "tini")
CGROUP = "atoll-integrations"


@contextlib.contextmanager
def docker_host(containerd_store: bool = False, **environment: str) -> Iterator[None]:
    """A registry, dockerd without a network, and Atoll."""
    folder = Path.cwd()
    control = start_registry() + f'\nbackups = {{ folder = "{folder}/backups" }}'
    # dockerd writes to /etc/docker and /opt/containerd, whatever its options.
    sh("mount -t tmpfs none /opt && mkdir upper work && "
       "mount -t overlay etc -o lowerdir=/etc,upperdir=upper,workdir=work /etc")
    write("daemon.json", {"features": {"containerd-snapshotter": True}} if containerd_store else {})
    os.environ["DOCKER_HOST"] = f"unix://{folder}/docker.sock"
    dockerd = start("dockerd", f"dockerd --config-file daemon.json -H $DOCKER_HOST --data-root {folder}/docker "
                    f"--exec-root {folder}/x --pidfile {folder}/docker.pid --iptables=false --ip-forward=false "
                    f"--ip-masq=false --bridge=none --cgroup-parent=/{CGROUP} --exec-opt native.cgroupdriver=cgroupfs "
                    "--default-ulimit nofile=1024:1024", SSL_CERT_FILE=f"{folder}/ca.pem", **environment)
    try:
        until("dockerd answers", lambda: sh("docker version", must=False).status == 0)
        node(control=control, host=f'engine = "{os.environ["DOCKER_HOST"]}"')
        atoll("secrets", "set", "registry", stdin=PASSWORD)
        yield
    finally:
        # Unlike processes and mounts, cgroups outlive the namespaces.
        sh("docker ps -aq | xargs -r docker rm -f", must=False)
        stop(dockerd)
        sh(f"find /sys/fs/cgroup/{CGROUP} /sys/fs/cgroup/*/{CGROUP} -depth -type d -delete", must=False)


def containers() -> list[str]:
    return sh("docker ps -aq").text.split()


def serves(text: str) -> None:
    until(f"the app serves {text}", lambda: all(get("web").text == text for _ in range(10)), seen=lambda: get("web"))


def checked_by(command: str) -> str:
    return f'public = true\n[[service.web.check]]\nkind = "exec"\nrun = ["/busybox", "sh", "-c", "{command}"]\n'


def pull(containerd_store: bool = False, **environment: str) -> None:
    with docker_host(containerd_store, **environment):
        push_image("v1")
        deploy("web", service("v1") + checked_by("test ! -e /tmp/ill"))
        serves("v1")
        until("its output is in the logs", lambda: "v1 starts" in atoll("logs", "web").text)

        job = atoll("run", "web/web", "--", "/busybox", "sh", "-c", "echo out; echo err >&2; exit 7", must=False)
        check("a job has its output and status", job.status == 7 and {"out", "err"} <= set(job.text.split()), job)
        until("the job's container is removed", lambda: len(containers()) == 1)

        sh(f"docker exec {containers()[0]} /busybox touch /tmp/ill")
        until("a failing exec check is reported", lambda: "exit status: 1" in atoll("status", "web", must=False).text,
              seen=lambda: atoll("status", "web", must=False).text)

        atoll("delete", "web", "--yes")
        until("the app's containers are removed", lambda: not containers())


def names() -> None:
    with docker_host():
        push_image("v1")
        deploy("web", service("v1") + "public = true\n")
        # Docker starts a container before its network is set up.
        call = "for _ in 1 2 3 4 5; do /busybox wget -q -O - http://web/ && exit; /busybox sleep 1; done; exit 1"
        job = atoll("run", "web/web", "--", "/busybox", "sh", "-c", call, must=False)
        check("a container calls another by name", job.status == 0 and "v1" in job.text, job)


def release() -> None:
    with docker_host():
        canary = 'public = true\n[service.web.release]\nstrategy = "canary"\nsteps = ["50% 10m"]\n'
        for tag in "v1", "v2":
            push_image(tag)
            deploy("web", service(tag) + canary)
        until("both revisions serve", lambda: {get("web").text for _ in range(20)} == {"v1", "v2"})
        atoll("release", "promote", "web/web")
        serves("v2")
        until("the old container is removed", lambda: len(containers()) == 1)
        atoll("rollback", "web")
        serves("v1")
        until("the canary's container is removed", lambda: len(containers()) == 1)


def deploy_built(builder: str, text: str) -> Result:
    write("web/index.html", text)
    shutil.copy(shutil.which("busybox") or "", "web")
    write("web/Dockerfile", 'FROM scratch\nCOPY busybox /\nCOPY index.html /\nSTOPSIGNAL SIGKILL\n'
                            'ENTRYPOINT ["/busybox", "httpd", "-f", "-p", "8080"]\n')
    write("web/atoll.toml", 'manifest = 1\napp = "web"\n[regions]\nfra = { min = 1 }\n'
                            '[service.web]\nbuild = "."\npublic = true\n')
    if builder == "podman":
        write("storage.conf", f'[storage]\ndriver = "vfs"\ngraphroot = "{Path.cwd()}/p"\nrunroot = "/run/p"\n')
        return sh(["env", f"CONTAINERS_STORAGE_CONF={Path.cwd()}/storage.conf", ATOLL, "deploy"], cwd="web")
    # The CLI prefers podman, so it must not find one. The image is removed once saved, as if built on another machine.
    write("builder/docker", f'#!/bin/sh\nreal={shutil.which("docker")}\n$real "$@" || exit\n'
                            '[ "$1" != save ] || $real rmi "$4"\n')
    sh("chmod +x builder/docker && ln -sf $(command -v tar) builder/")
    return sh(["env", f"PATH={Path.cwd()}/builder", ATOLL, "deploy"], cwd="web")


def build(builder: str, containerd_store: bool = False, **environment: str) -> None:
    check(f"{builder} is installed", shutil.which(builder))
    with docker_host(containerd_store, **environment):
        # The second image shares a layer with the first.
        for text in "first", "second":
            deploy_built(builder, text)
            serves(text)


STOCK_IMAGE = """FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN echo app:x:999:999::/:/bin/sh >/etc/passwd && echo app:x:999: >/etc/group && mkdir -m 750 /data \
 && chown app /data && echo seeded >/data/index.html
EXPOSE 3000
HEALTHCHECK --interval=1s --retries=1 --start-period=1m CMD test ! -e /ill
ENTRYPOINT ["/bin/sh", "-c", "chown -R app /data && exec su app -c \\"exec $0 $*\\""]
CMD ["false"]
"""
STOCK_SERVICE = """[service.web]
build = "."
args = ["httpd", "-f", "-p", "3000", "-h", "/data"]
public = true
volume = [{ name = "data", path = "/data" }]
backup = { before = ["sh", "-c", "echo dumped >$VOLUME_DATA/dump"] }
resources = { disk = "8MiB" }
"""


def stock(containerd_store: bool = False) -> None:
    sh("mkdir init && ln -s $(command -v tini-static) init/docker-init")
    with docker_host(containerd_store, PATH=f"{Path.cwd()}/init:{os.environ['PATH']}"):
        write("web/Dockerfile", STOCK_IMAGE)
        shutil.copy(shutil.which("busybox") or "", "web")
        write("storage.conf", f'[storage]\ndriver = "vfs"\ngraphroot = "{Path.cwd()}/p"\nrunroot = "/run/p"\n')
        os.environ |= {"CONTAINERS_STORAGE_CONF": f"{Path.cwd()}/storage.conf", "BUILDAH_ISOLATION": "chroot"}
        deploy("web", STOCK_SERVICE)
        serves("seeded\n")
        check("it has an init", "init" in atoll("exec", "web/web", "--", "cat", "/proc/1/comm").text)
        done = atoll("exec", "web/web", "--", "sh", "-c", "cat; stat -c %u:%a /data; exit 7", stdin="in\n", must=False)
        check("exec has its input, output and status", (done.status, done.text) == (7, "in\n999:750\n"), done)
        sent = "".join(f"{number}\x10\x11\n" for number in range(500_000))
        check("much input passes unchanged", atoll("exec", "web/web", "--", "cat", stdin=sent).text == sent)
        typed = sh(["script", "-qec", f"stty rows 24 cols 91; {ATOLL} exec web/web -- sh -c 'sleep 1; stty size'",
                    "/dev/null"], must=False)
        check("a terminal has its size", "24 91" in typed.text, typed)
        atoll("backups", "create", "web/web")
        check("`before` runs in the container", get("web", "/dump").text == "dumped\n")

        atoll("exec", "web/web", "--", "sh", "-c", "head -c 9000000 /dev/urandom >/large", must=False)
        until("the layer is limited", lambda: "more than its limit of 8 MiB" in atoll("logs", "web").text)
        serves("seeded\n")
        atoll("exec", "web/web", "--", "touch", "/ill")
        until("the image's HEALTHCHECK counts", lambda: "exit status: 1" in atoll("status", "web", must=False).text)
        atoll("delete", "web", "--yes")
        until("nothing is left", lambda: not containers() and not sh("docker volume ls -q").text)


def raised_minimum() -> None:
    """Docker 29.0 to 29.2 refuse API versions below 1.44, and so does Docker 26 with this variable."""
    pull(DOCKER_MIN_API_VERSION="1.44")


OLD, NEW = [DOCKER_20, REGISTRY], [DOCKER_26, RUNC, REGISTRY]
CASES = [
    Case("20-pull", pull, OLD),
    Case("20-build-by-podman", functools.partial(build, "podman"), OLD, needs=("containers",)),
    Case("20-release", release, OLD),
    Case("20-stock", stock, [*OLD, TINI]),
    Case("26-stock", stock, [*NEW, TINI]),
    Case("26-containerd-stock", functools.partial(stock, containerd_store=True), [*NEW, TINI]),
    Case("26-pull", pull, NEW),
    Case("26-names", names, NEW),
    Case("26-build-by-podman", functools.partial(build, "podman", DOCKER_MIN_API_VERSION="1.44"), NEW, needs=("containers",)),
    Case("26-build-by-docker", functools.partial(build, "docker"), NEW),
    Case("26-release", release, NEW),
    Case("26-raised-minimum", raised_minimum, NEW),
    Case("26-containerd-pull", functools.partial(pull, containerd_store=True), NEW),
    Case("26-containerd-build", functools.partial(build, "docker", containerd_store=True), NEW),
]
