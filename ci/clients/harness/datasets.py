"""Buckets full of shards, and the nodes that hold them."""

import contextlib
import shutil

import pytest

from .cluster import Cluster
from .data import MIB
from .disks import disk
from .node import Node
from .origin import Origin
from .shards import Bucket, members, sample

GIB = 1 << 30
SMALL = 10 << 10


def names(shard, count):
    return [f"{shard:04}-{i:07}.bin" for i in range(count)]


def filled(url, name, count, samples, size):
    """A new bucket with the shards `0.tar`, `1.tar` and so on."""
    bucket = Bucket(url, name).create()
    for shard in range(count):
        bucket.put_tar(f"{shard}.tar", names(shard, samples), size)
    return bucket


def picks(rng, count, samples, batch=256):
    drawn = [(rng.randrange(count), rng.randrange(samples)) for _ in range(batch)]
    return [(f"{shard}.tar", f"{shard:04}-{i:07}.bin") for shard, i in drawn]


@contextlib.contextmanager
def running(server, base):
    try:
        server.start()
        yield server
    finally:
        server.stop()
        shutil.rmtree(base)


@contextlib.contextmanager
def on_xfs(tmp_path, size, count=1):
    """One node, and its disks."""
    with contextlib.ExitStack() as undo:
        disks = [undo.enter_context(disk(tmp_path / f"d{i}", size)) for i in range(count)]
        node = Node(tmp_path / "node", mountpath_dirs=[d.path for d in disks], buffers=512)
        yield undo.enter_context(running(node, node.base)), disks


@pytest.fixture
def origin():
    server = Origin(total=200 * MIB, delay_ms=5, keep=0)
    yield server
    server.stop()


@pytest.fixture
def three(tmp_path, origin):
    """A gateway and three targets."""
    with running(Cluster(tmp_path / "c", mountpaths=1, buffers=512, origins=[origin.url]), tmp_path / "c") as cluster:
        yield cluster


def check_sorted(to, count, samples, size):
    """Compares every sample in the new shards with its name."""
    found = set()
    for shard in to.names():
        for name, body in members(to.get(shard)):
            assert body == sample(name, size) and name not in found
            found.add(name)
    assert len(found) == count * samples
