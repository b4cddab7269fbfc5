"""The requests that the ages of copies cost, and the ways in which a client or an event makes the owner ask."""

import json
import time

import pytest
from harness import data
from harness.node import ORIGIN_KEYS, weir
from harness.ports import free_port
from harness.readers import wait_for
from harness.tier import Tier, ask, with_ttl

boto3 = pytest.importorskip("boto3")

# The first requests of programs that read a file in ranges.
OPENINGS = {
    "head": lambda tier, name: tier.s3("HEAD", name),
    "footer": lambda tier, name: tier.s3("GET", name, Range="bytes=-10"),
    "header": lambda tier, name: tier.s3("GET", name, Range="bytes=0-16383"),
    "ais-header": lambda tier, name: tier.ais("GET", name, headers=[("Range", "bytes=0-16383")]),
}


@pytest.fixture(scope="module")
def cluster(assemble, origin):
    return with_ttl(assemble("ages", hosts=2, origins=[origin.url]))


@pytest.fixture
def tier(cluster, origin, request):
    return Tier(cluster.nodes[0].port, origin, request.node.name[5:45].replace("_", "-").strip("-"))


def test_a_new_cluster_has_a_ttl_of_0_and_keeps_each_choice(start, origin):
    node = start("choices", origins=[origin.url])
    tier = Tier(node.port, origin, "choices")
    tier.make("o", 10, "first")
    assert tier.s3("GET", "o").status == 200
    for choice, shown, is_stale in [(None, "0s", False), ("none", None, True), ("0", "0s", False), ("60s", "1m", True)]:
        if choice:
            with_ttl(node, choice)
        assert json.loads(weir(node.url, "cache", "--json"))["default_max_age"] == shown
        tier.make("o", 10, f"after {choice}")
        assert (tier.s3("GET", "o").body != data.content(f"after {choice}", 10)) == is_stale
    node.stop()


@pytest.mark.parametrize("sign", ["Cache-Control", "If-Match", "Range"])
def test_a_client_gets_the_present_version_by(cluster, origin, sign):
    tier = Tier(cluster.nodes[0].port, origin, sign.lower())
    tier.rule(max_age="1h")
    tier.make("o", 10, "old")
    assert tier.s3("GET", "o").body == data.content("old", 10)
    tier.make("o", 20, "new")
    assert tier.s3("GET", "o").body == data.content("old", 10)
    value = {"Cache-Control": "no-cache", "If-Match": '"new"', "Range": "bytes=15-"}[sign]
    assert tier.s3("GET", "o", **{sign: value}).body == data.content("new", 20)[15 if sign == "Range" else 0:]
    assert tier.s3("GET", "o").body == data.content("new", 20)


@pytest.mark.parametrize("size", [3 * data.MIB, 20 * data.MIB])
@pytest.mark.parametrize("first", OPENINGS)
def test_a_query_of_a_partial_object_begins_with_the_present_version(cluster, origin, size, first):
    name = f"{first}-{size}"
    Tier(cluster.nodes[0].port, origin, "queries").make(name, size, "old")
    # One of the nodes relays.
    for node, old, new in zip(cluster.nodes, ["old", "new"], ["new", "newer"], strict=True):
        tier = Tier(node.port, origin, "queries")
        tier.read(name, 1, 10, old)
        assert tier.s3("GET", name, Range="bytes=-10").status == 206
        tier.make(name, size, new)
        assert OPENINGS[first](tier, name).status in (200, 206)
        tier.read(name, 1, 10, new)


def test_a_range_from_byte_0_costs_no_request_if_it_has_the_whole_object_or_names_the_version(tier):
    sizes = {"small": 1000, "large": 9 * data.MIB}
    for name, size in sizes.items():
        tier.make(name, size)
        assert tier.s3("GET", name).status == 200
        tier.wait_until_cached(name, "whole")
    with tier.counting() as seen:
        for name, size in sizes.items():
            assert tier.s3("GET", name, Range=f"bytes=0-{50 * data.MIB}").body == data.content(name, size)
            tier.read(name, 0, 10, If_Match=f'"{name}"')
        tier.read("small", 0, 10)
    assert seen == {"gets": 0, "heads": 0, "bytes": 0}


@pytest.mark.parametrize("name", ["array/zarr.json", ".zmetadata", "t/_delta_log/_last_checkpoint", "t/metadata/version-hint.text"])
def test_a_pointer_file_is_current_unless_a_rule_states_a_ttl(cluster, origin, name):
    tier = Tier(cluster.nodes[0].port, origin, f"pointers-{len(name)}")
    tier.rule(metadata_ttl="1h")
    assert name.split("/")[-1] in weir(cluster.url, "cache")
    assert [tier.s3(method, name).status for method in ("HEAD", "GET")] == [404, 404]
    for seed, size in [("first", 10), ("second", 10), ("third", 20)]:
        tier.make(name, size, seed)
        assert tier.s3("GET", name).body == data.content(seed, size)
    with tier.counting() as seen:
        assert tier.ais("GET", name).body == data.content("third", 20)
    assert seen == {"gets": 0, "heads": 1, "bytes": 0}
    tier.make(name, 30, "fourth")
    for rule in [{"max_age": "1h"}, {"immutable": True}]:
        tier.rule(prefix=name[:2], **rule)
        assert tier.s3("GET", name).body == data.content("third", 20)


@pytest.mark.parametrize("flag", ["--latest", "--sync"])
def test_a_copy_of_the_latest_versions_takes_the_changed_objects(cluster, origin, flag):
    tier = Tier(cluster.nodes[0].port, origin, f"from{flag}")
    tier.make("o", 10, "old")
    assert tier.s3("GET", "o").status == 200
    tier.make("o", 20, "new")
    weir(cluster.url, "cp", "--cached", flag, f"s3://{tier.bucket}", f"ais://to{flag}")
    assert ask(tier.port, "GET", f"/s3/to{flag}/o").body == data.content("new", 20)


def test_immutable_objects_are_never_asked_for(tier):
    tier.rule(immutable=True)
    tier.make("small", 10)
    tier.make("large", 20 * data.MIB)
    tier.s3("GET", "small")
    tier.read("large", 0, 10)
    tier.wait_until_cached("large", 10)
    with tier.counting() as seen:
        for name in ("small", "large"):
            assert tier.s3("HEAD", name, Cache_Control="no-cache").status == 200
            assert tier.s3("GET", name, Range="bytes=0-9", If_Match='"other"').status == 412
    assert seen == {"gets": 0, "heads": 0, "bytes": 0}


def test_pages_confirm_an_epoch_and_an_idle_cache_asks_nothing(tier, origin):
    count, age = 3000, 8
    origin.make(tier.bucket, "train/", 10, count=count, seed="old", etag="old")
    names = [f"train/{number * 1237 % count:08}" for number in range(count)]
    tier.rule(max_age=f"{age}s")
    for name in names:
        assert tier.s3("GET", name).status == 200
    tier.make(names[1500], 10, "new")
    time.sleep(age)
    origin.reset()
    changed = [name for name in names if tier.s3("GET", name).body != data.content("old", 10)]
    counts = origin.counts()
    assert (changed, counts["bytes"]) == ([names[1500]], 10)
    assert counts["heads"] + counts["lists"] < count / 20, counts
    # The pages that the last reads have ordered may still be on their way.
    time.sleep(age)
    origin.reset()
    time.sleep(age)
    assert [origin.counts()[kind] for kind in ("heads", "lists", "get_total")] == [0, 0, 0]


def test_a_new_rule_reaches_existing_copies(tier):
    for name, rule in [("a", {"no_cache": True}), ("b", {"max_age": "0s"})]:
        tier.make(name, 10, "old")
        tier.s3("GET", name)
        tier.make(name, 10, "new")
        tier.rule(prefix=name, **rule)
        assert tier.s3("GET", name).body == data.content("new", 10)


def test_events_come_from_a_queue_and_leave_it(start, origin):
    from moto.server import ThreadedMotoServer

    port = free_port()
    server = ThreadedMotoServer("127.0.0.1", port, verbose=False)
    server.start()
    try:
        sqs = boto3.client("sqs", endpoint_url=f"http://127.0.0.1:{port}", region_name="us-east-1",
                           aws_access_key_id=ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], aws_secret_access_key="any")
        queue = sqs.create_queue(QueueName="events")["QueueUrl"]
        node = start("queue", origins=[origin.url], origin_fields={"events": queue})
        tier = Tier(node.port, origin, "queued")
        tier.rule(max_age="1h")
        record = {"Records": [{"eventName": "ObjectCreated:Put", "s3": {"bucket": {"name": "queued"}, "object": {"key": "a+b"}}}]}
        messages = {
            "of-s3": record,
            "of-sns": {"Type": "Notification", "Message": json.dumps(record)},
            "of-eventbridge": {"source": "aws.s3", "detail": {"bucket": {"name": "queued"}, "object": {"key": "a b"}}},
        }
        tier.make("a b", 10, "first")
        assert tier.s3("GET", "a%20b").status == 200
        for body in ("no JSON", json.dumps({"Event": "s3:TestEvent"})):
            sqs.send_message(QueueUrl=queue, MessageBody=body)
        for seed, message in messages.items():
            tier.make("a b", 10, seed)
            sqs.send_message(QueueUrl=queue, MessageBody=json.dumps(message))
            wait_for(lambda seed=seed: tier.s3("GET", "a%20b").body == data.content(seed, 10))
        counts = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        wait_for(lambda: set(sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=counts)["Attributes"].values()) == {"0"})
        assert ask(node.port, "GET", "/v1/health").status == 200
        node.stop()
    finally:
        server.stop()
