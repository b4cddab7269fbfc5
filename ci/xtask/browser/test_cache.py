"""The cache in listings: its marks, the actions on it, its rules and its jobs."""

import json
import signal
import urllib.parse

import pytest
from harness import data
from harness.node import Node
from harness.origin import Origin
from harness.wire import once
from playwright.sync_api import expect

SIZE = 256 << 10


@pytest.fixture
def remote(origin):
    """Makes a bucket at the origin, with objects of one size."""

    def remote(bucket, *names):
        for name in names:
            origin.make(bucket, name, SIZE)

    yield remote
    origin.set(hold=0)


def rules(team, bucket):
    return json.loads(team.must("GET", f"/v1/cache?bucket=s3://{bucket}").body)["buckets"][0]


def test_a_user_prefetches_pins_and_evicts(log_in, team, origin, remote):
    remote("speech", "index.json", "labels.csv", *(f"{folder}/{n}.tar" for folder in ("test", "train") for n in range(4)))
    origin.make("speech", "weights.bin", 64 * data.MIB, etag="weights")
    team.must("GET", "/s3/speech/test/0.tar")
    team.must("GET", "/s3/speech/weights.bin", None, [("Range", "bytes=0-9")])
    console = log_in("root", "folder/s3://speech")
    expect(console.entry("test/")).to_contain_text("25 % of 1 MiB")
    expect(console.entry("weights.bin")).to_contain_text("Partly cached")
    expect(console.entry("index.json")).to_contain_text("Not cached")
    listing, summary = console.page.get_by_role("region", name="Objects"), console.page.get_by_role("region", name="This prefix")

    console.select("index.json")
    console.click("Prefetch", listing)
    console.expect_notice("Prefetch done: 1 object, 256 KiB.")
    expect(console.entry("index.json").get_by_text("Cached", exact=True)).to_be_visible()
    console.select("train/")
    console.click("Pin", listing)
    console.confirm("Pin")
    expect(console.entry("train/")).to_contain_text("100 % of 1 MiBPinned")
    expect(summary).to_contain_text("6 of 11 objects")
    console.check("folder")

    console.fill({"Only cached": True}, listing)
    console.expect_names(["index.json", "test/", "train/", "weights.bin"])
    console.select("index.json", "train/", "weights.bin")
    console.click("Evict", listing)
    console.confirm("Evict")
    console.expect_names(["test/"])
    expect(summary).to_contain_text("256 KiB of")
    console.fill({"Only cached": False}, listing)
    console.follow("train/")
    console.expect_title("train")
    console.click("Unpin", summary)
    expect(console.button("Pin", summary)).to_be_visible()
    assert rules(team, "speech")["rules"] == []


def test_the_pin_of_an_object_leaves_its_neighbours(log_in, team, remote):
    remote("single", "model.bin", "model.bin.old")
    console = log_in("root", "folder/s3://single")
    listing = console.page.get_by_role("region", name="Objects")
    console.select("model.bin")
    console.click("Pin", listing)
    console.confirm("Pin")
    expect(console.entry("model.bin")).to_contain_text("Pinned")
    expect(console.entry("model.bin.old")).not_to_contain_text("Pinned")
    assert [(rule["prefix"], rule["pinned_bytes"]) for rule in rules(team, "single")["rules"]] == [("model.bin\0", SIZE)]


def test_a_job_is_watched_and_stopped(log_in, team, origin, remote):
    remote("slow", "a", "b")
    team.add("reader", "--read", "s3://slow")
    console = log_in("reader")
    origin.set(hold=1)
    console.expect_names(["a", "b"])
    expect(console.main.get_by_role("button")).to_have_text(["Prefetch"])
    console.click("Prefetch")
    console.confirm("Prefetch")
    console.page.reload()
    expect(console.row("Prefetch s3://slow")).to_contain_text("running")
    console.check("job", "narrow")
    with console.page.expect_response(lambda answer: answer.request.method == "PUT"):
        console.main.get_by_role("button", name="Stop job").click()
    origin.set(hold=0)
    expect(console.row("Prefetch s3://slow")).to_have_count(0)
    console.follow("Jobs")
    expect(console.row("Prefetch s3://slow")).to_contain_text("stopped")


def test_rules_are_added_changed_and_removed(log_in, team, remote):
    remote("ruled", "train/a")
    console = log_in("root", "rules/s3://ruled")
    expect(console.main).to_contain_text("Fees saved$0.00000 cache hits")
    console.click("Add rule")
    console.submit("Save", {"Budget": "much"})
    expect(console.dialog.get_by_role("alert")).to_contain_text("much")
    console.check("rule-form", "dark")
    console.confirm("Save", {"Budget": "10GiB", "Object TTL": "immutable", "Metadata TTL": "1m"})
    expect(console.row("The whole bucket")).to_contain_text("Budget 10 GiBImmutableMetadata TTL 1m")
    console.click("Add rule")
    console.confirm("Save", {"Prefix": "train", "Pin": "Pinned"})
    console.click("Edit the rule for s3://ruled")
    console.confirm("Save", {"Budget": "", "Object TTL": "5m"})
    expect(console.row("The whole bucket")).to_contain_text("TTL 5m")
    console.check("rules")
    assert rules(team, "ruled")["rules"][0] == {"prefix": "", "max_age": "5m"}
    for prefix in ("train/", "s3://ruled"):
        console.click(f"Remove the rule for {prefix}")
        console.confirm("Remove")
    expect(console.main).to_contain_text("This bucket has no rules.")


def test_waits_for_revalidation_come_with_their_command(log_in, team, origin, remote):
    keys = ["train/a", "it's <b>/a", "logs/a"]
    remote("waiting", *keys)
    for key in keys * 3:
        team.must("GET", f"/s3/waiting/{urllib.parse.quote(key)}")
    origin.make("waiting", "logs/a", 10)
    team.must("GET", "/s3/waiting/logs/a")
    console = log_in("root", "rules/s3://waiting")
    expect(console.main).to_contain_text("Without a rule, every read revalidates its cached object.")
    for screen in "waits", "overview-waits":
        expect(console.row("s3://waiting/train/")).to_contain_text("weir cache set s3://waiting/train/ --immutable")
        expect(console.row("<b>")).to_contain_text("weir cache set 's3://waiting/it'\\''s <b>/' --immutable")
        expect(console.row("s3://waiting/logs/")).to_contain_text("Some of its objects have changed.")
        console.check(screen, "light" if screen == "waits" else "narrow")
        console.follow("Overview")
        console.expect_title("Overview")
    team.weir("cache", "set", "s3://waiting", "--immutable")
    expect(console.row("s3://waiting/train/")).to_have_count(0)


def test_a_write_that_the_origin_lacks_is_pending(log_in, team, origin, remote):
    remote("saves", "run/old")
    console = log_in("root", "rules/s3://saves/run/")
    console.click("Add rule")
    console.confirm("Save", {"Writes": "Write-back"})
    expect(console.row("s3://saves/run/")).to_contain_text("in sync")
    # At one byte a second, this upload outlasts the test.
    origin.set(total=1)
    try:
        team.must("PUT", "/s3/saves/run/new", b"x" * 1000)
        console.follow("Objects")
        expect(console.entry("new")).to_contain_text("Pending")
        expect(console.entry("old")).not_to_contain_text("Pending")
        console.follow("s3://saves")
        expect(console.entry("run/")).to_contain_text("Pending")
        console.follow("run/")
        console.expect_names(["new", "old"])
        console.fill({"Only cached": True}, console.main)
        console.expect_names(["new"])
        # The page follows without a click.
        team.weir("flush", "s3://saves", "--discard", "--force")
        console.expect_names([])
    finally:
        origin.set(total=0)


def test_an_exception_from_a_pin_is_confirmed_first(log_in, team, remote):
    remote("pins", "a/1", "a/10")
    team.weir("cache", "set", "s3://pins/a/", "--pin")
    console = log_in("root", "object/s3://pins/a/1")
    console.click("Unpin")
    expect(console.dialog).to_contain_text("cache rules for:s3://pins/a/1")
    console.click("Cancel")
    assert len(rules(team, "pins")["rules"]) == 1
    console.click("Unpin")
    console.confirm("Unpin")
    assert [rule["prefix"] for rule in rules(team, "pins")["rules"]] == ["a/", "a/1\0"]


def test_immutable_objects_open_while_the_origin_is_away(visit, tmp_path):
    origin = Origin()
    origin.make("near", "a.bin", 10, etag="a")
    node = Node(tmp_path, origins=[origin.url])
    try:
        node.start()
        assert once(node.port, "GET", "/s3/near/a.bin").status == 200
        assert once(node.port, "PUT", "/v1/cache", b'{"bucket": "s3://near", "immutable": true}').status == 200
        origin.stop()
        console = visit(f"{node.url}/#object/s3://near/a.bin")
        expect(console.page.get_by_role("region", name="Content")).to_be_visible()
        assert len(console.download("Download")) == 10
    finally:
        node.stop()


def test_a_hanging_origin_is_a_problem_and_its_cached_objects_are_listed(visit, tmp_path):
    origin = Origin()
    for name in "cached", "other":
        origin.make("stuck", name, 10)
    node = Node(tmp_path, origins=[origin.url])
    try:
        node.start()
        assert once(node.port, "GET", "/s3/stuck/cached").status == 200
        origin.process.send_signal(signal.SIGSTOP)
        console = visit(f"{node.url}/#folder/s3://stuck")
        expect(console.page.get_by_role("alert")).to_contain_text("the origin has not responded")
        console.expect_names(["cached"])
        console.follow("Overview")
        expect(console.main.get_by_role("list", name="Problems")).to_contain_text(f"Origin {origin.url} is unreachable")
        origin.process.send_signal(signal.SIGCONT)
        expect(console.main.get_by_role("list", name="Problems").get_by_text("unreachable")).to_have_count(0)
    finally:
        origin.process.send_signal(signal.SIGCONT)
        node.stop()
        origin.stop()


def test_s3_clients_keep_the_remote_bucket_whose_name_a_new_one_has(log_in, team, remote):
    remote("twin", "file")
    console = log_in("root", "buckets")
    console.click("Create bucket")
    expect(console.dialog).to_contain_text("S3 clients keep getting that one")
    console.submit("Create", {"Name": "twin"})
    expect(console.dialog).to_have_count(0)
    team.must("HEAD", "/v1/buckets/twin?provider=ais")
    assert len(team.must("GET", "/s3/twin/file").body) == SIZE
