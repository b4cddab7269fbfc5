"""Objects that many clients read at once: the nodes that relay them keep extra copies."""

import asyncio
import json
import resource
import socket
import subprocess
import urllib.parse

import pytest
from harness import data, disks
from harness.authority import Authority
from harness.cluster import Cluster, Member
from harness.data import MIB
from harness.extents import stored
from harness.losses import until
from harness.node import binary
from harness.ports import free_port
from harness.readers import Read, together, wait_for
from harness.repeats import repeat
from harness.tier import Tier, ask
from harness.wire import Closed, metric, once

STORED, SENT = "weir_extra_stored_bytes_total", "weir_extra_sent_bytes_total"
SMALL = {"mountpaths": 1, "shards": 2, "buffers": 64}


def total(nodes, name):
    return sum(metric(node.port, name) for node in nodes)


def create(cluster, bucket, props=None, headers=()):
    order = json.dumps({"action": "create-bck", "value": props}).encode()
    assert ask(cluster.nodes[0].port, "POST", f"/v1/buckets/{bucket}?provider=ais", order, headers).status == 200


def put(node, target, seed, size):
    assert repeat(f"PUT {target}", lambda: once(node.port, "PUT", target, data.content(seed, size))).status == 200


def heat(nodes, target, seed, size):
    """Reads an object through each node, often enough for all of them to keep it."""
    for _ in range(3):
        together([lambda node=node: Read(node.port, target, seed, size) for node in nodes])


def blocks(node):
    return stored(node.mountpaths, "0" * 32, "[0-9a-f]" * 32 + "/*")


def weir(cluster, *words):
    return subprocess.run([binary(), *words, "--endpoint", cluster.url], check=True, capture_output=True, text=True).stdout


def smap(cluster):
    return json.loads(once(cluster.nodes[0].port, "GET", "/v1/daemon?what=smap").body)


def cache_node(cluster, base, **more):
    seeds = [f"127.0.0.1:{gateway['intra_control_net']['daemon_port']}" for gateway in smap(cluster)["pmap"].values()]
    node = Member(base, "cache", seeds, cluster.nodes[0].base.parent / "secret", (free_port(), free_port()), **SMALL, **more)
    node.start()
    return node


@pytest.fixture(scope="module")
def six(scratch, origin):
    # One client reads a thousand connections in turn, so each pauses for seconds. A shard that is short of buffers would end them.
    cluster = Cluster(scratch("hot"), hosts=6, origins=[origin.url], **SMALL | {"buffers": 256})
    cluster.start()
    create(cluster, "own")
    create(cluster, "sliced", {"ec": {"enabled": True, "objsize_limit": 0, "data_slices": 2, "parity_slices": 1}})
    origin.make("far")
    yield cluster
    for node in cluster.nodes:
        node.kill9()


def test_one_pass_over_a_dataset_makes_hardly_a_copy(six):
    names, size, stored = range(120), MIB // 2, total(six.nodes, STORED)
    together([lambda first=first: [put(six.nodes[0], f"/s3/own/set/{n}", "set", size) for n in names[first::6]] for first in range(6)])

    def read(first):
        for n in names[first::6]:
            for start in (0, size // 2):
                headers = [("Range", f"bytes={start}-{start + size // 2 - 1}")]
                assert once(six.nodes[n % 5].port, "GET", f"/s3/own/set/{n}", headers=headers).status == 206

    together([lambda first=first: read(first) for first in range(6)])
    assert total(six.nodes, STORED) - stored <= 0.05 * len(names) * size


def test_a_thousand_connections_read_a_cold_object(six, origin):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    size, tier = 2 * MIB + 17, Tier(six.nodes[0].port, origin, "far")
    tier.make("model", size)
    expected, sent = data.content("model", size), total(six.nodes, SENT)

    async def read(reader, writer):
        writer.write(b"GET /s3/far/model HTTP/1.1\r\nHost: localhost\r\n\r\n")
        head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200"), head + await reader.read(500)
        at = 0
        while at < size:
            piece = await reader.read(MIB)
            assert piece and expected.startswith(piece, at)
            at += len(piece)
        writer.close()

    async def crowd():
        connections = [await asyncio.open_connection("127.0.0.1", six.nodes[n % 6].port) for n in range(1000)]
        await asyncio.gather(*(read(*connection) for connection in connections))

    with tier.counting() as seen:
        asyncio.run(crowd())
    assert seen["bytes"] == size
    assert total(six.nodes, SENT) - sent >= 800 * size


def test_readers_of_ranges_cost_the_origin_each_byte_once(six, origin):
    size, step = 24 * MIB, 3 * MIB + 1
    tiers = [Tier(node.port, origin, "far") for node in six.nodes]
    tiers[0].make("ranged", size)
    sent = total(six.nodes, SENT)
    with tiers[0].counting() as seen:
        together([lambda tier=tier: [tier.read("ranged", at, min(step, size - at)) for at in range(0, size, step)] for tier in tiers * 2])
    assert seen["bytes"] <= 1.05 * size
    assert total(six.nodes, SENT) - sent >= 7 * size


@pytest.mark.parametrize("bucket", ["own", "sliced", "far"])
def test_no_node_gives_old_bytes(six, bucket):
    target, size = f"/s3/{bucket}/changing", 2 * MIB + 5
    for version in range(3):
        put(six.nodes[version], target, version, size)
        sent = total(six.nodes, SENT)
        heat(six.nodes, target, version, size)
        assert total(six.nodes, SENT) - sent >= 10 * size
    for node in six.nodes:
        assert once(node.port, "GET", target, headers=[("If-Match", '"other"')]).status == 412
    assert once(six.nodes[3].port, "DELETE", target).status == 204
    assert [once(node.port, "GET", target).status for node in six.nodes] == [404] * 6


def test_a_read_ends_with_its_version_although_that_is_overwritten(six):
    target, size = "/s3/own/long", 48 * MIB
    put(six.nodes[0], target, "first", size)
    for _ in range(3):
        assert all(once(node.port, "GET", target, headers=[("Range", "bytes=0-1048575")]).status == 206 for node in six.nodes)
    readers = [socket.create_connection(("127.0.0.1", node.port)) for node in six.nodes[:3]]
    for reader in readers:
        reader.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
    streams = [reader.makefile("rb") for reader in readers]
    for stream in streams:
        while stream.readline() != b"\r\n":
            pass
    put(six.nodes[0], target, "second", size)
    assert [data.same(stream, "first", size) for stream in streams] == [None] * 3


def test_a_long_read_moves_to_its_node_when_the_object_gets_hot(six):
    target, size = "/s3/own/warming", 96 * MIB
    put(six.nodes[0], target, "warming", size)
    place = once(six.nodes[0].port, "HEAD", "/v1/objects/own/warming").header("location", six.url)
    first, second, *_ = (node for node in six.nodes if node.port != urllib.parse.urlsplit(place).port)
    sent = metric(first.port, SENT)
    Read(first.port, target, "warming", size, at_first=lambda: [Read(second.port, target, "warming", size) for _ in range(2)])
    assert 0 < metric(first.port, SENT) - sent < size


def test_ais_clients_are_sent_to_all_targets(scratch):
    # The cluster is new, because an owner whose copies were of no use in an earlier test spreads no small object for a while.
    cluster, ports = Cluster(scratch("redirects"), hosts=6, **SMALL), set()
    cluster.start()
    try:
        create(cluster, "own")
        put(cluster.nodes[0], "/s3/own/for-ais", "ais", MIB)
        for _ in range(24):
            port, target, agent = cluster.nodes[0].port, "/v1/objects/own/for-ais", [("User-Agent", "ais/python/2.0.0")]
            answer = once(port, "GET", target, headers=agent)
            if there := answer.header("location") and urllib.parse.urlsplit(answer.header("location")):
                port, answer = there.port, once(there.port, "GET", f"{there.path}?{there.query}", headers=agent)
            assert answer.body == data.content("ais", MIB)
            ports.add(port)
    finally:
        for node in cluster.nodes:
            node.kill9()
    assert len(ports) == 6


def test_a_cache_node_comes_and_goes_without_a_move(six, scratch):
    before, jobs = smap(six), weir(six, "show", "job", "--all", "--json").count("rebalance")
    put(six.nodes[0], "/s3/own/near", "near", 3 * MIB)
    node = cache_node(six, scratch("cache"))
    try:
        assert "cache" in weir(six, "show", "cluster")
        for target in ("/s3/own/near", "/v1/objects/own/near"):
            Read(node.port, target, "near", 3 * MIB)
        assert (metric(node.port, STORED), metric(node.port, SENT)) == (3 * MIB, 6 * MIB)
        wait_for(lambda: len(blocks(node)) == 3)
        node.stop()
        put(six.nodes[0], "/s3/own/other", "other", MIB)
        node.start()
        Read(node.port, "/s3/own/near", "near", 3 * MIB)
        assert metric(node.port, STORED) == 0
        # A damaged block is fetched again.
        node.stop()
        for block in blocks(node):
            with open(block.path, "r+b") as file:
                file.seek(block.offset)
                file.write(bytes(MIB))
        node.start()
        Read(node.port, "/s3/own/near", "near", 3 * MIB)
        put(node, "/s3/own/near", "newer", 3 * MIB)
        Read(node.port, "/s3/own/near", "newer", 3 * MIB)
    finally:
        node.kill9()
    assert (smap(six)["version"], smap(six)["tmap"]) == (before["version"], before["tmap"])
    assert weir(six, "show", "job", "--all", "--json").count("rebalance") == jobs
    put(six.nodes[0], "/s3/own/after", "after", MIB)
    heat(six.nodes, "/s3/own/after", "after", MIB)


@pytest.mark.root
def test_a_full_cache_node_evicts_and_serves_on(six, scratch):
    base = scratch("full")
    with disks.memory(base / "disk", 48 * MIB):
        node = cache_node(six, base, mountpath_dirs=[base / "disk"])
        try:
            for n in range(6):
                put(six.nodes[0], f"/s3/own/large-{n}", n, 16 * MIB)
                Read(node.port, f"/s3/own/large-{n}", n, 16 * MIB)
            until("the newest object is kept", lambda: Read(node.port, "/s3/own/large-5", 5) and metric(node.port, STORED) > 48 * MIB)
        finally:
            node.kill9()


def test_idle_copies_go_and_a_dead_keeper_stops_no_reader(six):
    put(six.nodes[0], "/s3/sliced/last", "last", 20 * MIB)
    heat(six.nodes[3:], "/s3/sliced/last", "last", 20 * MIB)
    six.nodes[5].kill9()

    def has_read(node):
        try:
            answer = once(node.port, "GET", "/s3/sliced/last")
        except Closed:
            return False
        assert answer.status == 503 or answer.body == data.content("last", 20 * MIB)
        return answer.status == 200

    together([lambda node=node: until("a read", lambda: has_read(node)) for node in six.nodes[:3]])
    weir(six, "config", "set", "lru.dont_evict_time=10s")
    wait_for(lambda: not any(blocks(node) for node in six.nodes[:5]))


def test_rights_are_checked_for_each_read_over_tls(scratch, monkeypatch):
    authority = Authority(scratch("authority"))
    for variable, value in authority.environment().items():
        monkeypatch.setenv(variable, value)
    cluster = Cluster(scratch("secured"), hosts=3, token_key="a key for the tokens of this test", tokens=True, authority=authority, **SMALL)
    cluster.start()
    try:
        token = cluster.nodes[0].token()
        admin, body = [("Authorization", f"Bearer {token}")], data.content("secret", 2 * MIB)
        create(cluster, "own", headers=admin)
        assert once(cluster.nodes[0].port, "PUT", "/s3/own/ann/x", body, admin).status == 200
        weir(cluster, "user", "add", "ann", "--read", "ais://own/ann/", "--token", token)
        ann = [("Authorization", f"Bearer {cluster.nodes[0].token('--user', 'ann')}")]
        assert all(once(node.port, "GET", "/s3/own/ann/x", headers=ann).body == body for node in cluster.nodes * 4)
        wait_for(lambda: sum(bool(blocks(node)) for node in cluster.nodes) == 2)
        weir(cluster, "user", "set", "ann", "--read", "ais://own/other/", "--token", token)
        for headers in (ann, []):
            assert [once(node.port, "GET", "/s3/own/ann/x", headers=headers).status for node in cluster.nodes] == [403] * 3
    finally:
        for node in cluster.nodes:
            node.kill9()
