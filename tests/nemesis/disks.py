"""A machine's data folder on a loop device of its own, which can freeze and lose its power.

Only the machine has it mounted, so the mount and the loop device end with its processes.
"""

import contextlib
import fcntl
import os
import signal
import socket
import struct
import threading
from pathlib import Path

from lab.processes import Failure, run, until
from lab.suite import STOP_SIGNALS

# The ioctls of fsfreeze(8) and of xfs_io's `shutdown`, which ext4 has too.
FIFREEZE, FITHAW, FS_IOC_SHUTDOWN, SHUTDOWN_NOLOGFLUSH = 0xC0045877, 0xC0045878, 0x8004587D, 2
THAWER_VARIABLE = "ATOLL_NEMESIS_THAWER"


class Disk:
    def __init__(self, mount_point):
        # The suite's /run is in memory, so other programs' writes don't slow the nodes' syncs.
        self.mount_point, self.image = mount_point, Path(f"/run/{mount_point.name}.disk")
        self.freeze_pipes = []
        mount_point.mkdir()
        run("mkfs.ext4", "-q", "-E", "lazy_itable_init,lazy_journal_init", self.image, "8G")

    def loop_devices(self):
        return run("losetup", "--noheadings", "--output", "MAJ:MIN", "--associated", self.image).split()

    def mount_command(self):
        """Waits for the end of the previous mount, whose cache must not survive."""
        until(f"{self.image} is unmounted", lambda: not self.loop_devices(), 30)
        return f"mount -n -o loop,noinit_itable {self.image} {self.mount_point} && chmod 700 {self.mount_point}"

    @contextlib.contextmanager
    def opened(self, pid):
        """The root of the file system, as the machine's process `pid` sees it. Never that of another file system."""
        root = os.open(f"/proc/{pid}/root{self.mount_point}", os.O_RDONLY | os.O_DIRECTORY)
        try:
            device = os.fstat(root).st_dev
            if f"{os.major(device)}:{os.minor(device)}" not in self.loop_devices():
                raise Failure(f"{self.mount_point} is not on the suite's own loop device")
            yield root
        finally:
            os.close(root)

    def freeze(self, pid):
        reader, writer = os.pipe()
        self.freeze_pipes.append(writer)
        with self.opened(pid) as root, socket.socket(fileno=os.dup(int(os.environ[THAWER_VARIABLE]))) as thawer:
            socket.send_fds(thawer, [b"."], [root, reader])
            os.close(reader)
            fcntl.ioctl(root, FIFREEZE)

    def thaw(self):
        os.close(self.freeze_pipes.pop())

    @contextlib.contextmanager
    def losing_power(self, pid):
        """Kill the machine's processes within this. What they have not synced is then lost."""
        with self.opened(pid) as root:
            yield
            fcntl.ioctl(root, FS_IOC_SHUTDOWN, struct.pack("I", SHUTDOWN_NOLOGFLUSH))


def start_thawer():
    """Call this before `isolate`, and pass on the descriptor that it returns.

    Even SIGKILL does not end a process that writes to a frozen disk, and the suite can be killed without a chance to
    clean up. So a process outside its namespaces does the thawing. It gets each disk with a pipe, and thaws the disk
    when the suite's end of that pipe closes. It ends with the suite.
    """
    if THAWER_VARIABLE not in os.environ:
        suite_end, thawer_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        if child := os.fork():
            os.waitpid(child, 0)
        else:
            # It must not be among the suite's descendants or in its process group, which get killed together.
            try:
                os.setsid()
                suite_end.close()
                if not os.fork():
                    serve_thaws(thawer_end)
            finally:
                os._exit(0)
        thawer_end.close()
        os.environ[THAWER_VARIABLE] = str(suite_end.detach())
    return int(os.environ[THAWER_VARIABLE])


def serve_thaws(connection):
    for number in STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    threads = []
    while descriptors := socket.recv_fds(connection, 1, 2)[1]:
        threads.append(threading.Thread(target=thaw_on_close, args=descriptors))
        threads[-1].start()
    for thread in threads:
        thread.join()


def thaw_on_close(root, pipe):
    os.read(pipe, 1)
    try:
        fcntl.ioctl(root, FITHAW)
    finally:
        os.close(root)
        os.close(pipe)
