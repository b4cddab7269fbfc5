"""When the origin is asked about a name: `max_age` for copies, and `metadata_ttl` for HEADs and absent names."""

import json
import threading
import time
import urllib.parse

import pytest
from harness import data
from harness.data import MIB
from harness.losses import until
from harness.origin import Origin
from harness.readers import Read, lose, together, wait_for
from harness.repeats import repeat
from harness.tier import Tier
from harness.wire import once


@pytest.fixture(scope="module")
def origin():
    server = Origin()
    yield server
    server.stop()


@pytest.fixture(scope="module")
def cluster(assemble, origin):
    return assemble("freshness", targets=2, origins=[origin.url])


@pytest.fixture
def tiers(cluster, origin, request):
    """A bucket for this test alone, through each node."""
    tiers = [Tier(node.port, origin, f"b{data.md5(request.node.name.encode())[:12]}") for node in cluster.nodes]
    assert once(tiers[0].port, "HEAD", f"/s3/{tiers[0].bucket}").status == 200
    return tiers


def test_without_a_time_every_head_asks_the_origin(tiers):
    tier = tiers[0]
    assert tier.s3("HEAD", "o").status == tier.s3("GET", "o").status == 404
    for size in (10, 20):
        tier.make("o", size)
        assert tier.s3("HEAD", "o").header("content-length") == str(size)


def test_heads_and_absent_names_are_remembered_until_a_write(tiers):
    tier = tiers[0]
    tier.rule(metadata_ttl="1h")
    tier.make("o", 10)
    with tier.counting() as seen:
        heads = together([lambda n=n: tiers[n % 3].s3("HEAD", "o") for n in range(30)] + [lambda: tier.ais("HEAD", "o")])
    assert ({head.header("content-length") for head in heads}, seen["heads"]) == ({"10"}, 1)
    assert (tier.s3("HEAD", "headed").status, tier.s3("GET", "read").status) == (404, 404)
    for name in ("o", "headed", "read"):
        tier.make(name, 20)
    for through in tiers:
        assert through.s3("HEAD", "o").header("content-length") == "10"
        for name in ("headed", "read"):
            assert [through.s3(method, name).status for method in ("HEAD", "GET")] == [404, 404]
            assert through.s3("GET", name, Range="bytes=0-1").status == through.ais("GET", name).status == 404
    assert tier.ais("GET", "read", "&latest-ver=true").body == data.content("read", 20)
    for turn, through in enumerate(tiers):
        assert through.s3("PUT", "headed", b"x" * turn).status == 200
        assert tier.evict("headed").status == 200
        assert {other.s3("HEAD", "headed").header("content-length") for other in tiers} == {str(turn)}
        assert through.s3("DELETE", "headed").status == 204
        assert {other.s3("HEAD", "headed").status for other in tiers} == {404}


def test_an_answer_ends_after_its_time(tiers):
    tier = tiers[0]
    tier.rule(metadata_ttl="1s")
    assert tier.s3("HEAD", "o").status == 404
    tier.make("o", 10)
    wait_for(lambda: tier.s3("HEAD", "o").status == 200)


@pytest.mark.parametrize("length", [3 * MIB, MIB], ids=["whole", "partial"])
def test_max_age_costs_one_request_in_each_period(tiers, length):
    tier = tiers[0]
    tier.make("train/o", 3 * MIB, "old")
    tier.make("other", 10, "old")
    tier.read("train/o", 0, length, "old")
    tier.read("other", 0, 10, "old")
    tier.rule(max_age="1h")
    tier.rule(prefix="train/", max_age="1s")
    begun = time.monotonic()
    with tier.counting() as seen:
        while tier.origin.counts()["heads"] < 2:
            assert time.monotonic() - begun < 60
            together([lambda n=n: tiers[n % 3].read("train/o", 5, 10, "old") for n in range(9)])
    assert seen["gets"] == 0 and seen["heads"] <= time.monotonic() - begun + 1
    for name in ("train/o", "other"):
        tier.make(name, 3 * MIB, "new")
    wait_for(lambda: tier.s3("HEAD", "train/o").header("etag") == '"new"')
    tier.read("train/o", 0, length, "new")
    tier.read("other", 0, 10, "old")
    once(tier.origin.port, "DELETE", f"/{tier.bucket}/train/o")
    wait_for(lambda: tier.s3("GET", "train/o", Range="bytes=0-1").status == 404)


def test_max_age_applies_to_objects_in_demand(tiers):
    tier = tiers[1]
    tier.make("o", 10, "old")
    for _ in range(10):
        Read(tier.port, f"/s3/{tier.bucket}/o", "old", 10)
    tier.rule(max_age="0s")
    for version in ("new", "newer"):
        tier.make("o", 10, version)
        for _ in range(10):
            Read(tier.port, f"/s3/{tier.bucket}/o", version, 10)


@pytest.mark.parametrize("length", [3 * MIB, MIB], ids=["whole", "partial"])
def test_a_copy_that_a_head_showed_to_be_old_is_not_served_again(tiers, length):
    tier = tiers[0]
    tier.make("o", 3 * MIB, "old")
    tier.read("o", 0, length, "old")
    tier.make("o", 3 * MIB, "new")
    assert tier.ais("HEAD", "o", "&latest-ver=true").status == (409 if length == 3 * MIB else 200)
    tier.read("o", 0, length, "new")


def test_while_the_origin_is_down_only_answers_within_their_ttl_count(start):
    origin = Origin()
    try:
        node = start("outage", origins=[origin.url])
        tiers = lenient, *strict = [Tier(node.port, origin, name) for name in ("lenient", "default", "expired", "listed")]
        lenient.rule(metadata_ttl="1h", max_age="1h")
        strict[1].rule(max_age="1s", metadata_ttl="1s")
        strict[2].rule(max_age="0s", metadata_ttl="1h")
        for tier in tiers:
            for name, size in [("whole", 10), ("partial", 9 * MIB), ("headed", 10)]:
                tier.make(name, size)
            tier.read("whole", 0, 10)
            tier.read("partial", 0, MIB)
            assert [tier.s3("HEAD", name).status for name in ("headed", "absent")] == [200, 404]
    finally:
        origin.stop()
    time.sleep(1)
    lenient.read("whole", 0, 10)
    lenient.read("partial", 0, MIB)
    assert [lenient.s3("HEAD", name).status for name in ("headed", "absent", "unknown")] == [200, 404, 503]
    assert lenient.s3("GET", "absent").status == 404
    assert lenient.s3("GET", "partial", Range=f"bytes={MIB}-").status == 503
    for tier in strict:
        answers = [tier.s3("GET", "whole"), tier.s3("GET", "partial", Range="bytes=5-9")]
        answers += [tier.s3("HEAD", "headed"), tier.s3("GET", "absent")]
        assert [answer.status for answer in answers] == [503] * 4, tier.bucket


@pytest.mark.parametrize("change", ["PUT", "DELETE"])
def test_a_download_is_not_kept_if_another_owner_wrote_the_name_meanwhile(tiers, change):
    tier, gateway = tiers[0], tiers[0].port
    port = urllib.parse.urlsplit(once(gateway, "HEAD", f"/v1/objects/{tier.bucket}/o?provider=aws").header("location")).port
    targets = json.loads(once(gateway, "GET", "/v1/daemon?what=smap").body)["tmap"]
    [sid] = [sid for sid, target in targets.items() if int(target["public_net"]["daemon_port"]) == port]

    def maintenance(action):
        order = json.dumps({"action": f"{action}-maintenance", "value": {"sid": sid}}).encode()
        assert repeat(action, lambda: once(gateway, "PUT", "/v1/cluster", order)).status == 200
        until("the rebalance has ended", lambda: b"rebalance" not in once(gateway, "GET", "/v1/cluster?what=running_all", b"{}").body)

    tier.make("o", 300_000, "old")
    tier.origin.reset()
    tier.origin.set(hold=1)
    reader = threading.Thread(target=lose, args=(gateway, f"/s3/{tier.bucket}/o"))
    reader.start()
    try:
        wait_for(lambda: tier.origin.counts()["get_total"])
        tier.origin.set(hold=-1)
        maintenance("start")
        assert tier.s3(change, "o", b"new" if change == "PUT" else None).status < 300
        maintenance("stop")
        answers = [tier.s3("GET", "o")]
        assert tier.evict("o").status in (200, 404)
    finally:
        tier.origin.set(hold=0)
        reader.join()
    answers.append(tier.s3("GET", "o"))
    assert all(answer.body == b"new" if change == "PUT" else answer.status == 404 for answer in answers), answers
