"""A slow disk beside a healthy one: it slows its own requests and nothing else, and no shard waits for it.

The test is the slow disk's clock. An operation of that disk ends only after the node has served all objects of the
healthy disk once more. A shard that waited for the slow disk would therefore wait forever. No time is compared,
because a busy host also puts a shard to sleep, for example while the kernel migrates one of its pages.
"""

import contextlib
import os
import pathlib
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data
from harness.node import Node, binary, weir
from harness.wire import once

MIB = 1 << 20


def faultdisk():
    return pathlib.Path(binary()).with_name("faultdisk")


def run(*command):
    return subprocess.run([str(c) for c in command], check=True, capture_output=True, text=True).stdout.strip()


def wait_for(condition, seconds=120):
    give_up = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < give_up
        time.sleep(0.02)


class SlowDisk:
    """XFS on a loop device on the image that faultdisk serves."""

    def __init__(self, base):
        self.base, self.ctl = base, base / "ctl"
        self.served, self.mounted = base / "served", base / "mounted"
        for d in (self.served, self.mounted):
            d.mkdir()

    @contextlib.contextmanager
    def up(self):
        with contextlib.ExitStack() as undo:
            server = subprocess.Popen([faultdisk(), "serve", self.served, self.base / "image", str(512 * MIB),
                                       self.base / "log", "--ctl", self.ctl])
            undo.callback(server.wait)
            wait_for(lambda: (self.served / "disk").exists() and self.ctl.exists())
            undo.callback(run, "umount", self.served)
            run("mkfs.xfs", "-q", "-f", "-K", self.served / "disk")
            loop = run("losetup", "--find", "--show", "--direct-io=on", self.served / "disk")
            undo.callback(run, "losetup", "-d", loop)
            run("mount", loop, self.mounted)
            undo.callback(run, "umount", self.mounted)
            undo.callback(self.command, "clear")
            yield self

    def command(self, line):
        assert run(faultdisk(), "ctl", self.ctl, line) == "ok"


def shard_stacks(node):
    """The kernel's stacks of the node's shards: they show the call in which a shard waits."""
    threads = pathlib.Path(f"/proc/{node.pid}/task").iterdir()
    with contextlib.suppress(OSError):
        return "\n".join((t / "stack").read_text() for t in threads if "shard" in (t / "comm").read_text())
    return "the kernel does not show stacks"


@pytest.fixture
def node(tmp_path):
    if os.geteuid() or not os.path.exists("/dev/fuse") or not faultdisk().exists():
        pytest.skip("needs root, /dev/fuse and the faultdisk binary")
    healthy = tmp_path / "healthy"
    healthy.mkdir()
    slow_base = tmp_path / "slow"
    slow_base.mkdir()
    with SlowDisk(slow_base).up() as slow:
        node = Node(tmp_path / "node", mountpath_dirs=[healthy, slow.mounted / "mp"], shards=1)
        node.start()
        try:
            yield node, slow
        finally:
            slow.command("clear")
            node.stop()


def test_no_shard_waits_for_a_slow_disk(node):
    node, slow = node
    weir(node.url, "create", "--replicas", "1", "ais://slow")
    sizes = [4096] * 32 + [100_000] * 10 + [2 * MIB] * 4
    for i, size in enumerate(sizes):
        assert once(node.port, "PUT", f"/slow/dir{i % 5}/o{i}", data.content(f"o{i}", size)).status == 200
    time.sleep(1)
    there = [(slow.mounted / "mp" / "@ais" / "slow" / "%ob" / f"dir{i % 5}" / f"o{i}").exists() for i in range(len(sizes))]
    assert 6 < sum(there) < len(sizes) - 6, "both disks hold objects"
    # Everything cold: pages, inodes, dentries.
    run("sync")
    pathlib.Path("/proc/sys/vm/drop_caches").write_text("3")
    slow.command("tick")

    def read(i, timeout):
        answer = once(node.port, "GET", f"/slow/dir{i % 5}/o{i}", timeout=timeout)
        assert answer.status == 200 and answer.body == data.content(f"o{i}", sizes[i]), i

    def use(i):
        path = f"/slow/dir{i % 5}/o{i}"
        read(i, timeout=120)
        assert once(node.port, "HEAD", path, timeout=120).status == 200
        assert once(node.port, "PUT", path, data.content(f"o{i}", sizes[i]), timeout=120).status == 200
        assert once(node.port, "GET", path, headers=[("Range", "bytes=5-9")], timeout=120).status == 206

    ticks = 0
    with ThreadPoolExecutor(8) as pool:
        on_slow = [pool.submit(use, i) for i, is_slow in enumerate(there) if is_slow]
        try:
            while not all(work.done() for work in on_slow):
                for i in (i for i, is_slow in enumerate(there) if not is_slow):
                    read(i, timeout=30)
                slow.command("tick")
                ticks += 1
        except TimeoutError:
            pytest.fail(f"the shard waits for the slow disk:\n{shard_stacks(node)}\n{node.log()}")
        finally:
            slow.command("clear")
    for work in on_slow:
        work.result()
    print(f"{len(on_slow)} objects on the slow disk, {ticks} ticks")
    # A cold read needs a directory, an inode and data, one after the other.
    assert ticks >= 6, "the disk has held its operations"
