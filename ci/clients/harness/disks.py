"""XFS on a loop device of its own, which counts its requests and can be slowed. It needs root."""

import contextlib
import os
import pathlib
import subprocess

import pytest

THROTTLE = pathlib.Path("/sys/fs/cgroup/blkio")


def run(*words):
    return subprocess.run(list(map(str, words)), check=True, capture_output=True, text=True).stdout.strip()


class Disk:
    def __init__(self, path, device):
        self.path, self.block = path, pathlib.Path("/sys/block") / pathlib.Path(device).name

    def counts(self):
        """Requests that have read, bytes read, and bytes written."""
        fields = [int(field) for field in (self.block / "stat").read_text().split()]
        return fields[0], fields[2] * 512, fields[6] * 512

    @contextlib.contextmanager
    def counting(self):
        """Yields a list that gets the growth of `counts` at the end."""
        before, grown = self.counts(), []
        yield grown
        grown += [now - then for now, then in zip(self.counts(), before, strict=True)]

    def limit(self, rate):
        """Allows so many bytes a second of reading, and as many of writing. 0 is no limit."""
        if not THROTTLE.exists():
            pytest.skip("needs the block cgroup, version 1")
        for way in ("read", "write"):
            (THROTTLE / f"blkio.throttle.{way}_bps_device").write_text(f"{(self.block / 'dev').read_text().strip()} {rate}")


@contextlib.contextmanager
def disk(path, size):
    """Mounts a new disk at `path`. Its image is a sparse file beside it."""
    if os.geteuid():
        pytest.skip("needs root")
    image = path.with_suffix(".image")
    with contextlib.ExitStack() as undo:
        path.mkdir()
        run("truncate", "--size", size, image)
        undo.callback(image.unlink)
        device = run("losetup", "--find", "--show", "--direct-io=on", "--sector-size", 4096, image)
        undo.callback(run, "losetup", "--detach", device)
        run("mkfs.xfs", "-q", "-K", "-i", "size=1024", device)
        run("mount", "-o", "noatime", device, path)
        # The ring of a process that has ended keeps its files for a moment.
        undo.callback(run, "umount", "--lazy", path)
        yield Disk(path, device)


@contextlib.contextmanager
def memory(path, size):
    """Mounts a small file system in memory at `path`."""
    if os.geteuid():
        pytest.skip("needs root")
    path.mkdir()
    run("mount", "-t", "tmpfs", "-o", f"size={size}", "tmpfs", path)
    try:
        yield path
    finally:
        run("umount", "--lazy", path)
