"""Slow readers, vanished readers and overwrites beside downloads. Each client must get what the origin would give it."""

import contextlib
import http.client
import socket
import time

import pytest
from harness import data
from harness.data import MIB
from harness.readers import Read, wait_for
from harness.tier import Tier, with_ttl

BUFFERS = 16


@pytest.fixture(scope="module")
def node(start, origin):
    return with_ttl(start("overload", origins=[origin.url], shards=1, buffers=BUFFERS))


@pytest.fixture
def tier(node, origin, request):
    yield Tier(node.port, origin, f"b{data.md5(request.node.name.encode())[:12]}")
    origin.set(conn=0)


@contextlib.contextmanager
def begun(tier, name, **headers):
    """A response of which only the head is read. Its socket takes few bytes."""
    connection = http.client.HTTPConnection("127.0.0.1", tier.port)
    connection.sock = socket.socket()
    connection.sock.settimeout(120)
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
    with contextlib.closing(connection):
        connection.sock.connect(("127.0.0.1", tier.port))
        connection.request("GET", f"/s3/{tier.bucket}/{name}", headers=headers)
        with connection.getresponse() as response:
            assert response.status in (200, 206)
            yield response


@pytest.mark.parametrize("source", ["origin", "download", "disk"])
def test_paused_readers_hold_nothing_that_others_need(tier, source):
    size, names = 7 * MIB, [f"slow/{number}" for number in range(2 * BUFFERS)]
    for name in names:
        tier.make(name, size)
        if source == "disk":
            tier.read(name, 0, size - 1)
    if source == "origin":
        tier.rule(prefix="slow/", no_cache=True)
    with contextlib.ExitStack() as stack:
        headers = {"Range": f"bytes=0-{size - 2}"} if source == "disk" else {}
        paused = [stack.enter_context(begun(tier, name, **headers)) for name in names]
        # After 5 s, a paused response would be cut for a request that lacks a buffer.
        for number in range(14):
            tier.make(name := f"other/{number}", 300_000)
            for _ in range(2):
                Read(tier.port, f"/s3/{tier.bucket}/{name}", name, 300_000)
            time.sleep(0.5)
        for name, response in zip(names, paused, strict=True):
            assert response.read() == data.content(name, size - (source == "disk")), name


@pytest.mark.parametrize("is_pinned", [False, True])
def test_a_download_ends_with_its_last_reader_unless_it_is_pinned(tier, is_pinned):
    size = 12 * MIB
    if is_pinned:
        tier.rule(pin=True)
    tier.make("o", size)
    tier.origin.set(conn=2e6)
    tier.origin.reset()
    with begun(tier, "o") as response:
        assert response.read(100) == data.content("o", 100)

    def has_ended():
        before = tier.origin.counts()["bytes"]
        time.sleep(1)
        return tier.origin.counts()["bytes"] == before

    wait_for(has_ended)
    if is_pinned:
        tier.wait_until_cached("o", "whole")
    else:
        assert (tier.cached("o"), tier.origin.counts()["bytes"] < size) == (0, True)


@pytest.mark.parametrize("source", ["download", "origin", "blocks"])
def test_a_get_ends_with_the_version_that_it_began_with(tier, source):
    size = 24 * MIB if source == "blocks" else 72 * MIB
    tier.make("o", size)
    if source == "origin":
        tier.rule(no_cache=True)
    if source == "blocks":
        for start in range(0, size, 8 * MIB):
            tier.read("o", start, 8 * MIB)
        tier.wait_until_cached("o", "whole")
    tier.origin.set(conn=20e6)
    with begun(tier, "o") as response:
        first = response.read(MIB)
        assert tier.s3("PUT", "o", b"the next version").status == 200
        assert tier.s3("GET", "o").body == b"the next version"
        assert first + response.read() == data.content("o", size)


@pytest.mark.parametrize("changer", ["node", "other"])
@pytest.mark.parametrize(("blocks", "cached", "offset"), [(9, [], 5), (40, [0, 12, 30], 0), (80, [], 5),
                                                          (7, [0, 3], None), (70, [0], None), (80, [0, 75], None)])
def test_so_does_a_long_range_and_a_partly_cached_object(tier, blocks, cached, offset, changer):
    tier.make("o", size := blocks * MIB)
    for block in cached:
        tier.read("o", block * MIB, MIB)
    tier.origin.set(conn=size)
    with begun(tier, "o", **({} if offset is None else {"Range": f"bytes={offset}-"})) as response:
        if changer == "node":
            assert tier.s3("PUT", "o", b"the next version").status == 200
        else:
            tier.make("o", 1000, "next")
        tier.s3("GET", "o", Cache_Control="no-cache")
        assert response.read() == data.content("o", size)[offset:]


@pytest.mark.parametrize("size", [1000, 323_000])
def test_a_small_object_is_cached_for_the_next_request(tier, size):
    """Its client has it before the disk."""
    for number in range(100):
        tier.make(name := str(number), size)
        assert tier.s3("GET", name).body == data.content(name, size)
        assert tier.cached(name) == "whole"
