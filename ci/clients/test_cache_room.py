"""Pins hold when owners change, and no cached copy takes the room of a user's object."""

import contextlib
import json
import os
import random
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data
from harness.disks import memory
from harness.node import Node, weir
from harness.readers import wait_for
from harness.tier import Tier, ask


@contextlib.contextmanager
def small_node(base, origin, size):
    with memory(base / "disk", size) as disk:
        node = Node(base, mountpath_dirs=[disk / "mp"], origins=[origin.url])
        node.start()
        try:
            weir(node.url, "create", "ais://own")
            yield node
        finally:
            node.stop()


# The smaller objects wait in the journal, and take their inodes only later. On a disk below 128 MiB, each copy has a file.
@pytest.mark.parametrize("size", [100, 70_000])
def test_copies_give_way_when_they_have_taken_the_inodes(scratch, origin, size):
    with small_node(scratch(f"inodes-{size}"), origin, "120m,nr_inodes=800") as node:
        tier = Tier(node.port, origin, f"inodes-{size}")
        origin.make(tier.bucket, "image", 3000, count=1200)
        for number in range(1200):
            assert tier.s3("GET", f"image{number:08}").status == 200
        assert os.statvfs(node.mountpaths[0]).f_ffree < 400
        for number in range(400):
            assert ask(node.port, "PUT", f"/s3/own/{number}", bytes(size)).status == 200


def test_writes_below_a_pin_leave_room_for_other_buckets(scratch, origin):
    with small_node(scratch("pinned"), origin, "220m") as node:
        tier = Tier(node.port, origin, "pinned")
        tier.make("first", 1)
        tier.rule(pin=True)
        for number in range(15):
            assert tier.s3("PUT", f"o{number}", bytes(8 * data.MIB)).status == 200
        for number in range(6):
            assert ask(node.port, "PUT", f"/s3/own/{number}", bytes(8 * data.MIB)).status == 200


@pytest.mark.parametrize("disk, rule", [("200m", None), ("500m", "20MiB")], ids=["full disk", "budget"])
def test_blocks_that_come_ahead_of_their_reader_are_not_evicted_before_it(scratch, origin, disk, rule):
    with small_node(scratch(f"ahead-{disk}"), origin, disk) as node:
        tier, size = Tier(node.port, origin, f"ahead-{disk}"), 200 * data.MIB
        tier.make("large", size)
        if rule:
            tier.rule(budget=rule)
        tier.read("large", 0, 100)
        for _ in range(2):
            with tier.counting() as sent:
                for start in range(0, size, 2 * data.MIB):
                    tier.read("large", start, 2 * data.MIB)
            assert sent["bytes"] <= 1.3 * size


def test_a_full_cache_passes_random_small_ranges_through_and_keeps_those_that_return(scratch, origin):
    with small_node(scratch("small-ranges"), origin, "200m") as node:
        tier, small, chance = Tier(node.port, origin, "small-ranges"), 16 << 10, random.Random(1)
        for name in ("filler", "random", "repeated", "forward"):
            tier.make(name, 1 << 30)
        for start in range(0, 400 * data.MIB, 16 * data.MIB):
            tier.read("filler", start, 8 * data.MIB)
        with tier.counting() as sent:
            for start in chance.sample(range(0, 1 << 30, 2 * small), 100):
                tier.read("random", start, small)
        assert sent["bytes"] <= 4 * 100 * small
        with tier.counting() as sent:
            for _ in range(50):
                tier.read("repeated", 5 * data.MIB, small)
        assert sent["gets"] <= 10
        with tier.counting() as sent:
            for start in range(0, 4 * data.MIB, small):
                tier.read("forward", start, small)
        assert sent["gets"] <= 25


def missed(tier, count):
    """Reads a dataset, and returns the number of objects that the origin has sent."""
    with tier.counting() as sent:
        assert {tier.s3("GET", f"set{number:08}").status for number in range(count)} == {200}
    return sent["gets"]


@pytest.fixture
def warm(scratch, origin, request):
    """A disk of 128 MiB with a dataset of 60 objects and 60 MiB, which was read twice."""
    name = re.sub("[^a-z0-9]", "", request.node.name)[-40:]
    with small_node(scratch(name), origin, "128m") as node:
        tier = Tier(node.port, origin, name)
        origin.make(tier.bucket, "set", data.MIB, count=60)
        assert [missed(tier, 60), missed(tier, 60)] == [60, 0]
        yield tier


def announce(tier, name, size, bucket=None):
    """Begins a PUT, and waits until the node has admitted it."""
    writer = socket.create_connection(("127.0.0.1", tier.port), 60)
    fields = f"Host: 127.0.0.1\r\nContent-Length: {size}\r\nExpect: 100-continue\r\n"
    writer.sendall(f"PUT /s3/{bucket or tier.bucket}/{name} HTTP/1.1\r\n{fields}\r\n".encode())
    assert writer.recv(4096).split()[1] == b"100"
    return writer


def test_writes_that_are_admitted_together_all_succeed(warm):
    def send(writer):
        with writer:
            writer.sendall(bytes(16 * data.MIB))
            return writer.recv(4096).split()[1]

    writers = []
    for number in range(10):
        writers.append(announce(warm, f"rank{number}", 16 * data.MIB))
        time.sleep(0.06)
    with ThreadPoolExecutor(10) as pool:
        assert set(pool.map(send, writers)) == {b"200"}


@pytest.mark.parametrize("mib", [70, 110])
@pytest.mark.parametrize("kind", ["through", "pinned", "local", "part"])
def test_a_write_evicts_nothing_for_bytes_that_have_not_arrived(warm, kind, mib):
    name, bucket = "checkpoint", "own" if kind in ("local", "part") else None
    if kind == "pinned":
        warm.rule(prefix=name, pin=True)
    if kind == "part":
        upload = re.search("<UploadId>(.*)</UploadId>", ask(warm.port, "POST", f"/s3/own/{name}?uploads").body.decode())[1]
        name += f"?uploadId={upload}&partNumber=1"
    with announce(warm, name, mib * data.MIB, bucket) as writer:
        writer.sendall(bytes(data.MIB))
        time.sleep(0.6)
    assert missed(warm, 60) == 0


def test_a_local_write_takes_the_room_of_copies_as_its_bytes_arrive_unless_it_cannot_fit(warm):
    assert ask(warm.port, "PUT", "/s3/own/first", bytes(90 * data.MIB)).status == 200
    with socket.create_connection(("127.0.0.1", warm.port), 60) as writer:
        writer.sendall(f"PUT /s3/own/second HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {60 * data.MIB}\r\n\r\n".encode())
        assert writer.recv(4096).split()[1] == b"507"


def test_checkpoints_that_nobody_reads_displace_each_other_and_no_dataset(warm):
    for number in range(30):
        assert warm.s3("PUT", f"checkpoint{number}", bytes(4 * data.MIB)).status == 200
    assert (missed(warm, 60), warm.cached("checkpoint0")) == (0, 0)


def begin_upload(tier, name, parts):
    """The upload's ID, and the document that completes it."""
    upload = re.search("<UploadId>(.*)</UploadId>", tier.s3("POST", f"{name}?uploads").body.decode())[1]
    answers = [tier.s3("PUT", f"{name}?uploadId={upload}&partNumber={at}", bytes([at]) * (5 * data.MIB)) for at in range(1, parts + 1)]
    assert {answer.status for answer in answers} == {200}
    named = "".join(f"<Part><PartNumber>{at}</PartNumber><ETag>{one.header('etag')}</ETag></Part>" for at, one in enumerate(answers, 1))
    return upload, f"<CompleteMultipartUpload>{named}</CompleteMultipartUpload>".encode()


@pytest.mark.parametrize("parts", [10, 30])
def test_parts_that_the_origin_has_give_way_and_their_upload_completes(warm, origin, parts):
    upload, document = begin_upload(warm, "checkpoint", parts)
    origin.make(warm.bucket, "set", data.MIB, count=90)
    assert [missed(warm, 90), missed(warm, 90)] == [30, 0]
    done = warm.s3("POST", f"checkpoint?uploadId={upload}", document)
    assert done.status == 200 and b"<ETag>" in done.body, done
    last = warm.s3("GET", "checkpoint", Range="bytes=-1")
    assert (last.body, last.header("content-range").split("/")[1]) == (bytes([parts]), str(parts * 5 * data.MIB))


@pytest.fixture(scope="module")
def cluster(assemble, origin):
    return assemble("pins", targets=2, origins=[origin.url])


def test_a_pin_is_cached_again_when_a_target_has_left_and_when_it_has_joined(cluster, origin):
    port = cluster.gateways[0].port
    tier = Tier(port, origin, "moving-pins")
    for prefix in ("pinned/", "other/"):
        origin.make(tier.bucket, prefix, 5000, count=30)
    tier.rule(prefix="pinned/", pin=True)

    def cached_bytes():
        [bucket] = json.loads(ask(port, "GET", f"/v1/cache?bucket=s3://{tier.bucket}").body)["buckets"]
        return bucket["rules"][0].get("cached_bytes")

    assert cached_bytes() == 0
    weir(cluster.url, "prefetch", f"s3://{tier.bucket}/pinned/")
    wait_for(lambda: cached_bytes() == 30 * 5000)
    target = min(json.loads(ask(port, "GET", "/v1/daemon?what=smap").body)["tmap"])
    for action in ("start-maintenance", "stop-maintenance"):
        # Cached objects migrate, so only a missing one shows the prefetch.
        assert tier.evict("pinned/00000000").status == 200
        origin.reset()
        assert ask(port, "PUT", "/v1/cluster", json.dumps({"action": action, "value": {"sid": target}}).encode()).status == 200
        wait_for(lambda: origin.counts()["get_total"] and ask(port, "GET", "/v1/cluster?what=running_all", b"{}").body in (b"[]", b"null"))
        assert list(origin.counts()["gets"]) == [f"{tier.bucket}/pinned/00000000"]
        with tier.counting() as seen:
            for number in range(30):
                assert tier.s3("GET", f"pinned/{number:08}").status == 200
        assert seen["gets"] == 0
