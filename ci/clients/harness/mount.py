"""`weir mount` in processes of its own."""

import contextlib
import errno
import os
import pathlib
import re
import signal
import subprocess

import pytest

from .losses import until
from .node import binary

needs_fuse = pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/fuse"), reason="needs root and /dev/fuse")


def can_pass():
    """Whether the kernel has passthrough, and can resend requests."""
    return tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) >= (6, 9)


needs_passthrough = pytest.mark.skipif(not can_pass(), reason="does not apply before Linux 6.9")


def error(call, *arguments):
    with pytest.raises(OSError) as caught:
        call(*arguments)
    return errno.errorcode[caught.value.errno]


def mount_processes(dir_, *roles):
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            words = path.read_bytes().decode(errors="replace").split("\0")
            if words[1:2] == ["__mount"] and words[3] == str(dir_) and (not roles or words[2] in roles):
                found.append(int(path.parent.name))
    return found


def kill_mount(dir_):
    """Kills all processes of a mount. They are stopped first, or they would replace each other."""
    processes = mount_processes(dir_)
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in processes:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
    until("the end of the mount's processes", lambda: not mount_processes(dir_))


class Mount:
    """A mount on `dir`. `mount / name` is a path in it."""

    def __init__(self, source, dir_, *flags, environment=None, program=None):
        self.source, self.dir, self.log_path = source, dir_, dir_.with_suffix(".log")
        # A dead mount has no attributes, which `exist_ok` would ask for.
        with contextlib.suppress(FileExistsError):
            dir_.mkdir(parents=True)
        staging = ["--staging", dir_.parent] if "--write" in flags and "--staging" not in flags else []
        command = [program or binary(), "mount", source, dir_, "--log-file", self.log_path, *staging, *flags]
        done = subprocess.run(list(map(str, command)), env=os.environ | (environment or {}), capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        self.said = done.stderr

    def __truediv__(self, name):
        return self.dir / name

    def processes(self, *roles):
        return mount_processes(self.dir, *roles)

    def worker(self, besides=None):
        return until("a worker", lambda: [pid for pid in self.processes("worker") if pid != besides])[0]

    def supervisor(self):
        return until("a supervisor", lambda: self.processes("daemon", "supervisor"))[0]

    def kill_worker(self):
        """Returns when another worker has started."""
        old = self.worker()
        os.kill(old, signal.SIGKILL)
        self.worker(besides=old)

    def memory(self):
        """The most private memory that the worker has had, and the size of its saved state, in bytes."""
        worker = self.worker()
        status = dict(re.findall(r"(\w+):\s+(\d+) kB", pathlib.Path(f"/proc/{worker}/status").read_text()))
        return (int(status["VmHWM"]) - int(status["RssFile"])) * 1024 + os.stat(f"/proc/{worker}/fd/1").st_blocks * 512

    def log(self):
        return self.log_path.read_text()

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        subprocess.run(["umount", "--lazy", *(["--force"] if failure else []), self.dir], check=True)
        if failure:
            print(self.log())
        until("the end of the mount's processes", lambda: not self.processes())
        assert "panicked" not in self.log(), self.log()
