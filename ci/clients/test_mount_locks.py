"""Unchanged programs that lock files exclude each other on two hosts, as on NFS."""

import contextlib
import errno
import fcntl
import mmap
import os
import sqlite3
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.losses import until
from harness.mount import needs_fuse
from harness.mount_site import Site
from test_mount_sharing import cluster, hosts  # noqa: F401
from test_mount_writes import new_bucket, site  # noqa: F401

pytestmark = needs_fuse

IN_PLACE = """
import fcntl, os, sys
file = os.open("count", os.O_RDWR | os.O_CREAT)
for _ in range(10):
    getattr(fcntl, sys.argv[1])(file, fcntl.LOCK_EX)
    os.pwrite(file, b"%d" % (int(os.pread(file, 9, 0) or 0) + 1), 0)
    getattr(fcntl, sys.argv[1])(file, fcntl.LOCK_UN)
"""
MAPPED = """
import fcntl, mmap
file = open("count", "r+b")
count = mmap.mmap(file.fileno(), 1)
for _ in range(10):
    fcntl.flock(file, fcntl.LOCK_EX)
    count[0] += 1
    fcntl.flock(file, fcntl.LOCK_UN)
"""
REOPENED = """
import fcntl
kept, lock = open("count", "r+b"), open("lock", "ab")
for _ in range(10):
    fcntl.flock(lock, fcntl.LOCK_EX)
    with open("count", "r+b") as file:
        count = file.read()[0]
        file.seek(0)
        file.write(bytes([count + 1]))
    fcntl.flock(lock, fcntl.LOCK_UN)
"""
BY_SHELL = "for n in $(seq 10); do flock count sh -c 'n=$(cat count); echo $((n + 1)) >count'; done"
INSERTS = """
import sqlite3
db = sqlite3.connect("db", timeout=100, isolation_level=None)
db.execute("create table if not exists rows (n)")
for _ in range(5):
    db.execute("insert into rows select count(*) from rows")
"""


def on_each(mounts, words):
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda mount: subprocess.run(words, cwd=mount / "", check=True, timeout=200), mounts))


def is_free(path, how):
    with open(path, "rb") as file:
        try:
            fcntl.flock(file, how | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


@pytest.mark.parametrize("hosts", ["protected", "remote", "write-back"], indirect=True)
def test_no_increment_is_lost(hosts):
    for words in [sys.executable, "-c", IN_PLACE, "flock"], [sys.executable, "-c", IN_PLACE, "lockf"], ["sh", "-ec", BY_SHELL]:
        on_each([*hosts, hosts[0]], words)
        assert (int(hosts[0].get("count")), hosts[0].names()) == (30, ["count"])
        (hosts[0] / "count").unlink()


@pytest.mark.parametrize("program", [MAPPED, REOPENED], ids=["mapped", "reopened"])
def test_an_unlock_stores_what_no_close_has(hosts, program):
    hosts[0].put("count", b"\0")
    on_each(hosts, [sys.executable, "-c", program])
    assert hosts[0].get("count") == bytes([20])


@pytest.mark.parametrize("hosts", ["protected", "remote", "write-back"], indirect=True)
def test_two_hosts_fill_different_rows_of_one_map(hosts):
    hosts[0].put("rows", bytes(4 * mmap.PAGESIZE))
    with contextlib.ExitStack() as stack:
        files = [stack.enter_context(open(mount / "rows", "r+b")) for mount in hosts]
        maps = [stack.enter_context(mmap.mmap(file.fileno(), 0)) for file in files]
        for at, row in enumerate(b"abcd"):
            maps[at % 2][at * mmap.PAGESIZE] = row
            maps[at % 2].flush()
    assert (hosts[0].get("rows")[:: mmap.PAGESIZE], hosts[0].names()) == (b"abcd", ["rows"])


@pytest.mark.parametrize("hosts, size", [("protected", 4096), ("remote", 4096), ("remote", 70 << 20)], indirect=["hosts"])
def test_two_hosts_sync_different_bytes_at_the_same_time(hosts, size):
    hosts[0].put("rows", bytes(size))
    with open(hosts[0] / "rows", "r+b", 0) as first, open(hosts[1] / "rows", "r+b", 0) as second, ThreadPoolExecutor() as pool:
        for turn in range(10 if size == 4096 else 1):
            for at, file in enumerate([first, second]):
                os.pwrite(file.fileno(), b"x", 2 * turn + at)
            list(pool.map(os.fsync, [first, second]))
    assert (hosts[0].get("rows") == b"xx" * (turn + 1) + bytes(size - 2 * turn - 2), hosts[0].names()) == (True, ["rows"])


def test_two_hosts_write_one_sqlite_database(hosts):
    on_each(hosts, [sys.executable, "-c", INSERTS])
    db = sqlite3.connect(hosts[1] / "db")
    assert db.execute("pragma integrity_check").fetchall() == [("ok",)]
    assert [n for (n,) in db.execute("select n from rows")] == list(range(10))
    db.close()


def test_a_reader_of_a_read_only_mount_waits_for_the_writer_and_then_sees_its_bytes(hosts):
    one = hosts[0]
    one.put("data", b"old")
    with one.site.mount(one.bucket) as read_only, open(read_only / "data", "rb", 0) as first, open(read_only / "data", "rb", 0) as cached:
        assert first.read() == cached.read() == b"old"
        with open(one / "data", "r+b", 0) as writer:
            fcntl.lockf(writer, fcntl.LOCK_EX, 2, 1)
            writer.write(b"new")
            whole = struct.pack("hhqqi", fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0)
            assert struct.unpack_from("hhqq", fcntl.fcntl(cached, fcntl.F_GETLK, whole)) == (fcntl.F_WRLCK, os.SEEK_SET, 1, 2)
            assert not is_free(read_only / "data", fcntl.LOCK_SH)
        fcntl.flock(cached, fcntl.LOCK_SH)
        assert os.pread(cached.fileno(), 9, 0) == b"new"
        assert [is_free(one / "data", how) for how in (fcntl.LOCK_SH, fcntl.LOCK_EX)] == [True, False]


def test_too_many_ranges_are_refused(hosts):
    with open(hosts[0] / "ranges", "wb") as file, pytest.raises(OSError) as refusal:
        for number in range(129):
            fcntl.lockf(file, fcntl.LOCK_EX, 1, 2 * number)
    assert (refusal.value.errno, number) == (errno.ENOLCK, 128)


def test_locks_outlast_the_loss_and_the_return_of_a_node(scratch):
    three = Site(scratch("three"))
    with three, three.mount(bucket := new_bucket(three, "protected")[1], "--write") as one, three.mount(bucket) as two:
        lost, files = three.nodes[2], [open(one / f"{number}.lock", "xb") for number in range(12)]

        def free():
            return [is_free(two / f"{number}.lock", fcntl.LOCK_EX) for number in range(12)]

        for file in files:
            fcntl.flock(file, fcntl.LOCK_EX)
        lost.kill9()
        assert not any(free())
        lost.start()
        until("the node's return", lambda: three.run("cluster", "wait").returncode == 0)
        assert not any(free())
        for file in files:
            file.close()
        until("the release", lambda: all(free()))
