"""Races and lost answers between a cluster and its origin, many times each. Afterwards a cached copy equals the origin's object.

Each test has a short form, and a `big` one with a hundred times the rounds.
"""

import contextlib
import hashlib
import json
import random
import re
import time

import pytest
from harness import data
from harness.origin import Origin
from harness.readers import lose, together, wait_for
from harness.tier import with_ttl
from harness.wire import Closed, Wire, once

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture(params=[1, pytest.param(100, marks=pytest.mark.big)])
def times(request):
    return request.param


@pytest.fixture(scope="module")
def origin():
    server = Origin()
    server.make("races")
    yield server
    server.stop()


@pytest.fixture(autouse=True)
def healed(origin):
    origin.reset()
    yield
    origin.set(lose=0, conn=0, delay_ms=0)


@pytest.fixture(scope="module")
def ports(assemble, origin):
    return [node.port for node in with_ttl(assemble("races", targets=2, mountpaths=1, origins=[origin.url])).nodes]


@pytest.fixture(scope="module")
def node(start, origin):
    return with_ttl(start("alone", mountpaths=1, origins=[origin.url]))


def is_same(ours, theirs):
    return ours.status == theirs.status and (ours.status == 404 or ours.body == theirs.body)


def assert_same(port, origin, path):
    ours, theirs = once(port, "GET", path), once(origin.port, "GET", path)
    assert is_same(ours, theirs), (path, ours, theirs)


def begin(port, path):
    return re.search(r"<UploadId>(.*?)<", once(port, "POST", f"{path}?uploads", b"").body.decode())[1]


def complete(port, path, upload, etags):
    parts = "".join(f"<Part><PartNumber>{n}</PartNumber><ETag>{etag}</ETag></Part>" for n, etag in enumerate(etags, 1))
    order = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
    return once(port, "POST", f"{path}?uploadId={upload}", order, timeout=300)


def test_two_writers_and_a_reader(ports, origin, times):
    for turn in range(10 * times):
        path = f"/races/both-{times}-{turn}"
        once(origin.port, "PUT", path, b"old")
        bodies = [data.content(seed, 1 + turn * 997 % 300_000, turn) for seed in "ab"]
        *writes, read = together([lambda path=path, n=n, body=body: once(ports[n], "PUT", path, body) for n, body in enumerate(bodies)]
                                 + [lambda path=path: once(ports[2], "GET", path)])
        assert [write.status for write in writes] == [200, 200] and read.body in [b"old", *bodies], (writes, read)
        assert_same(ports[turn % 3], origin, path)


def test_one_of_32_conditional_writers_wins(ports, origin, times):
    for turn in range(times):
        path = f"/races/once-{times}-{turn}"
        answers = together([lambda path=path, n=n: once(ports[n % 3], "PUT", path, b"%d" % n, [("If-None-Match", "*")])
                            for n in range(32)])
        assert sorted(answer.status for answer in answers) == [200] + [412] * 31
        assert_same(ports[0], origin, path)


def test_lost_answers_are_no_failures(ports, origin, times):
    origin.set(lose=1)

    def write(turn):
        path, body = f"/races/lost-{times}-{turn}", b"%d" % turn
        assert once(ports[0], "PUT", path, body).status == 200
        assert once(ports[0], "PUT", f"{path}-new", body, [("If-None-Match", "*")]).status == 200
        upload = begin(ports[0], f"{path}-parts")
        etag = once(ports[0], "PUT", f"{path}-parts?uploadId={upload}&partNumber=1", body).header("etag")
        assert complete(ports[0], f"{path}-parts", upload, [etag]).status == 200
        assert [once(origin.port, "GET", path + end).body for end in ("", "-new", "-parts")] == [body] * 3

    together([lambda turn=turn: write(turn) for turn in range(times)])
    assert origin.counts()["calls"]["completed"] == times


def test_broken_and_wrong_bodies_change_nothing(ports, origin, times):
    path = "/races/unchanged"
    once(ports[0], "PUT", path, b"old")
    for turn in range(times):
        with Wire(ports[turn % 3]) as wire:
            size = [50_000, 700_000, 70 << 20][turn // 3 % 3]
            wire.send(b"PUT %s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n" % (path.encode(), size))
            wire.send(data.content("broken", min(size - 1, data.MIB)))
        wrong = once(ports[turn % 3], "PUT", path, data.content("wrong", 700_000), [("Content-MD5", "1B2M2Y8AsgTpgAmY7PhCfg==")])
        assert wrong.status == 400
    wait_for(lambda: origin.counts()["uploads"] == 0)
    assert once(origin.port, "GET", path).body == once(ports[0], "GET", path).body == b"old"


def test_10000_names_are_deleted_in_bulk(node, origin):
    """In a cluster, each owner sends its own share of each request."""
    names = [f"bulk/{n:08}" + (".locked" if n in (7, 4000, 9999) else "") for n in range(10_000)]
    origin.make("races", "bulk/", 10, count=10_000)
    refused = []
    for at in range(0, len(names), 1000):
        order = ("<Delete>" + "".join(f"<Object><Key>{name}</Key></Object>" for name in names[at : at + 1000]) + "</Delete>").encode()
        answer = once(node.port, "POST", "/races?delete", order, [("Content-MD5", data.content_md5(order))])
        refused += re.findall(r"<Error><Key>(.*?)<", answer.body.decode())
    assert refused == [name for name in names if name.endswith(".locked")]
    calls = origin.counts()["calls"]
    assert (calls["POST"], calls.get("DELETE")) == (10, None)


def test_an_upload_of_many_parts(node, origin, times):
    """By the AIS API, which has no smallest size of a part."""
    name, bodies = f"parts-{times}", [b"%d," % n for n in range(100 * times)]
    target = f"/v1/objects/races/{name}?provider=aws"
    upload = once(node.port, "POST", target, b'{"action":"mpt-upload"}').body.decode()
    with Wire(node.port, timeout=300) as wire:
        for number, body in enumerate(bodies, 1):
            assert wire.request("PUT", f"{target}&uploadId={upload}&partNumber={number}", body).status == 200
        order = {"action": "mpt-complete", "value": [{"part-number": n + 1, "etag": ""} for n in range(len(bodies))]}
        assert wire.request("POST", f"{target}&uploadId={upload}", json.dumps(order).encode()).status == 200
    etag = data.md5(b"".join(hashlib.md5(body).digest() for body in bodies))
    for port in (node.port, origin.port):
        got = once(port, "GET", f"/races/{name}")
        assert (got.header("etag"), got.body) == (f'"{etag}-{len(bodies)}"', b"".join(bodies))


def test_an_abort_during_a_part_leaves_no_upload(ports, origin):
    path = "/races/aborted"
    upload = begin(ports[0], path)
    origin.set(delay_ms=200)
    together([lambda: once(ports[0], "PUT", f"{path}?uploadId={upload}&partNumber=1", b"late"),
              lambda: once(ports[1], "DELETE", f"{path}?uploadId={upload}")])
    assert origin.counts()["uploads"] == 0


def test_an_object_changes_while_its_ranges_arrive(ports, origin, times):
    size, chance = 64 * data.MIB, random.Random(1)
    versions = [data.content(seed, size) for seed in ("old", "new")]
    origin.set(conn=100 * data.MIB)
    for turn in range(2 * times):
        name = f"changes-{times}-{turn}"
        origin.make("races", name, size, seed="old", etag="old")

        def change(name=name):
            time.sleep(chance.uniform(0, 0.15))
            origin.make("races", name, size, seed="new", etag="new")

        (status, body), _ = together([lambda name=name: lose(ports[0], f"/races/{name}"), change])
        assert status != 200 or body in versions
        assert once(ports[0], "GET", f"/races/{name}").body in versions
        assert once(ports[0], "DELETE", f"/races/{name}").status == 204


def test_a_node_is_killed_during_writes(node, origin, times):
    chance = random.Random(1)
    paths = [f"/races/killed-{n}" for n in range(6)]
    origin.set(delay_ms=2)

    def write(path):
        with contextlib.suppress(OSError, Closed), Wire(node.port) as wire:
            for _ in range(1000):
                wire.request("PUT", path, data.content("killed", chance.choice([100, 50_000, 700_000]), chance.randrange(1000)))

    for _ in range(2 * times):
        together([lambda path=path: write(path) for path in paths] + [lambda: (time.sleep(chance.uniform(0.02, 0.1)), node.kill9())])
        node.start()
        for path in paths:
            # The last write of the killed node may take effect between two of these reads.
            before, ours, after = (once(port, "GET", path) for port in (origin.port, node.port, origin.port))
            assert is_same(ours, before) or is_same(ours, after), (path, ours, after)
