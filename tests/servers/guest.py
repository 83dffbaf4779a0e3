"""A server with its own kernel: Debian 13 in QEMU, with cgroup v2 and AppArmor."""

import shlex
import signal

import rig
from lab import debian, processes
from lab.machines import Machine

PACKAGES = (*debian.SERVER, "apparmor", "udev", "linux-image-cloud-amd64")
# Installs packages without emulation, and starts none of their services.
INSTALL = """cd mount; printf '#!/bin/sh\\nexit 101\\n' >usr/sbin/policy-rc.d; chmod +x usr/sbin/policy-rc.d
    unshare --net --pid --fork --root=. --mount-proc env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive sh -ec '
        apt-get update; apt-get -y --no-install-recommends install {}; systemctl disable etcd postgresql'
    rm usr/sbin/policy-rc.d"""


class Guest:
    def __init__(self, address, memory_mib=3072, has_packages=False, disk_mib_per_s=0):
        """With `has_packages`, those of `atoll setup` and PostgreSQL are installed already. A disk's speed of 0 is no limit."""
        self.memory_mib, self.disk_mib_per_s = memory_mib, disk_mib_per_s
        self.address, self.base = address, debian.root(13, PACKAGES)
        self.machine = Machine(rig.ns("guest"), rig.WORK / "qemu/guest")
        gateway = address.rsplit(".", 1)[0] + ".1"
        files = {
            "etc/systemd/network/all.network": f"[Match]\nName=en*\n[Network]\nAddress={address}/24\nGateway={gateway}\n",
            "etc/systemd/system/multi-user.target.d/network.conf": "[Unit]\nWants=systemd-networkd.service\n",
            # Emulation makes everything dozens of times slower.
            "etc/systemd/system/atoll-node.service.d/emulated.conf": "[Service]\nWatchdogSec=0\n",
            "etc/initramfs-tools/update-initramfs.conf": "update_initramfs=no\n",
            "etc/apt/sources.list": "deb [trusted=yes] file:/mirror ./\n",
        }
        self.machine.create(self.base, {**rig.first_files(self.base), **files})
        packages = [*rig.SETUP_PACKAGES, *["postgresql"] * has_packages]
        mirror = debian.repository(self.base, packages)
        script = 'cp -r "$1" mount/mirror' + f"; {INSTALL.format(' '.join(packages))}" * has_packages
        processes.run(*self.machine.with_disk(script, str(mirror)), cwd=self.machine.folder)
        self.machine.wait_for_release()
        rig.on("router", f"ip tuntap add to-guest mode tap && ip addr add {gateway}/24 dev to-guest && ip link set to-guest up")

    def boot(self):
        # Emulated, because nested KVM may hang. The kernel then panics with two processors.
        command = """qemu-system-x86_64 -accel tcg,tb-size=2048 -smp 1 -nodefaults -display none -serial stdio
            -device nvme,drive=disk,serial=1 -device virtio-rng-pci
            -netdev tap,id=net,ifname=to-guest,script=no,downscript=no -device virtio-net-pci,netdev=net,romfile=""".split()
        drive = f"id=disk,if=none,format=raw,cache=none,throttling.bps-write={self.disk_mib_per_s << 20},file={self.machine.disk}"
        command += ["-drive", drive, "-kernel", str(self.base / "vmlinuz")]
        command += ["-m", str(self.memory_mib)]
        command += ["-append", "root=/dev/nvme0n1 rootwait rw rootflags=noinit_itable console=ttyS0 quiet mitigations=off"]
        process = rig.background("guest", "router", command)
        probe = f"ssh -o ConnectTimeout=20 {self.address} true"
        process.wait_until("the guest boots", lambda: rig.run("laptop", probe).returncode == 0, 600, 2)

    def run(self, script):
        return rig.on("laptop", f"ssh {self.address} {shlex.quote(script)}")

    def cut_power(self):
        rig.pid_file("guest").signal(signal.SIGKILL)
        rig.wait_until("QEMU has released its link", 60, lambda: "NO-CARRIER" in rig.on("router", "ip link show to-guest"))
        self.boot()
