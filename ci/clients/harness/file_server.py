"""A file server with a chosen latency, which counts what it sends and can hang. It needs root and libfuse3."""

import contextlib
import mmap
import os
import pathlib
import subprocess
from collections.abc import Iterator

from .losses import until

DELAY_US, HANGS, CALLS, BYTES = range(4)
# The kernel caches names and attributes as NFS does at most.
OPTIONS = "ro,allow_other,default_permissions,max_threads=512,max_idle_threads=512,entry_timeout=60,attr_timeout=60"


class FileServer:
    """Serves `directory`. Its own files are in `base`."""

    def __init__(self, base: pathlib.Path, directory: pathlib.Path, delay_ms: float = 0) -> None:
        self.directory, self.program, self.control = directory, base / "file_server", base / "file_server.control"
        subprocess.run(["cc", "-O2", "-o", self.program, pathlib.Path(__file__).with_suffix(".c"), "-lfuse3"], check=True)
        self.control.write_bytes(bytes(32))
        with open(self.control, "r+b") as file:
            self.numbers = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        self.numbers[DELAY_US] = round(delay_ms * 1000)

    @contextlib.contextmanager
    def mounted(self, path: pathlib.Path) -> Iterator[pathlib.Path]:
        """Each mount has its own caches in the kernel, as a host has."""
        path.mkdir(exist_ok=True)
        command = ["setpriv", "--pdeathsig", "KILL", self.program, self.directory, self.control, path, "-f", "-o", OPTIONS]
        with subprocess.Popen(command) as server:
            try:
                until("the file server is mounted", lambda: os.path.ismount(path))
                yield path
            finally:
                server.kill()
                subprocess.run(["umount", "--lazy", path], check=False)

    @contextlib.contextmanager
    def hanging(self) -> Iterator[None]:
        self.numbers[HANGS] = 1
        try:
            yield
        finally:
            self.numbers[HANGS] = 0

    def counts(self) -> dict[str, int]:
        """The calls and the bytes of files since the last count."""
        counts = {"calls": self.numbers[CALLS], "bytes": self.numbers[BYTES]}
        self.numbers[CALLS] = self.numbers[BYTES] = 0
        return counts
