"""Ranges of remote objects are cached in blocks. The origin's own counts are the judge."""

import contextlib
import io
import json
import random
import subprocess
import tarfile
import urllib.parse
import zipfile

import pytest
from harness import data, disks
from harness.data import MIB
from harness.extents import stored
from harness.files import found
from harness.node import binary
from harness.origin import Origin
from harness.readers import Read, lose, together, wait_for
from harness.tier import Tier, ask, with_ttl
from harness.wire import Wire, once

GIB = 1 << 30
FOOTER = 64 << 10
NOTHING = {"gets": 0, "heads": 0, "bytes": 0}


@pytest.fixture(scope="module")
def origin():
    server = Origin()
    yield server
    server.stop()


@pytest.fixture(scope="module")
def node(start, origin):
    return with_ttl(start("ranges", origins=[origin.url]))


@pytest.fixture(scope="module")
def cluster(assemble, origin):
    return with_ttl(assemble("ranges-cluster", targets=2, origins=[origin.url]))


@pytest.fixture
def tier(node, origin, request):
    """A bucket for this test alone."""
    yield Tier(node.port, origin, f"b{data.md5(request.node.name.encode())[:12]}")
    origin.set(conn=0, delay_ms=0, fail=0, cut_after=-1, stall_after=-1)


def blocks(node, name):
    """The extents of an object's blocks. A block whose download has paused gets a file."""
    return sorted(stored(node.mountpaths, "#weir-blocks/*", f"{name}.*"))


def kill(node, tier):
    """A client has a block before the disk. A listing of cached objects waits for it."""
    listed(tier)
    node.kill9()


@contextlib.contextmanager
def full(node):
    """The node's disks count as full, and nothing can be evicted to change that."""
    def marks(**space):
        order = json.dumps({"action": "set-config", "value": {"space": space}}).encode()
        assert once(node.port, "PUT", "/v1/cluster", order).status == 200

    marks(cleanupwm=1, lowwm=1, highwm=1, out_of_space=1)
    yield
    marks(cleanupwm=65, lowwm=75, highwm=90, out_of_space=95)


@pytest.mark.parametrize("form", [f"bytes=-{FOOTER}", f"bytes={100 * GIB + 12345 - FOOTER}-"])
@pytest.mark.parametrize("condition", [False, True])
def test_100_readers_of_a_footer_cost_one_small_request(cluster, origin, form, condition):
    name, size = f"footer-{len(form)}-{condition}", 100 * GIB + 12345
    tiers = [Tier(node.port, origin, "footers") for node in cluster.nodes]
    tiers[0].make(name, size)
    assert once(tiers[0].port, "HEAD", "/s3/footers").status == 200
    tiers[0].rule(immutable=True)
    headers = {"Range": form, **({"If_Match": f'"{name}"'} if condition else {})}
    origin.set(delay_ms=50)
    with tiers[0].counting() as cold:
        answers = together([lambda n=n: tiers[n % 3].s3("GET", name, **headers) for n in range(100)])
    origin.set(delay_ms=0)
    assert {(answer.status, answer.body) for answer in answers} == {(206, data.content(name, FOOTER, size - FOOTER))}
    assert (cold["gets"], cold["heads"]) == (1, 0) and cold["bytes"] <= 2 * MIB
    tiers[0].wait_until_cached(name, FOOTER if form.startswith("bytes=-") else MIB + 12345)
    with tiers[0].counting() as warm:
        for tier in tiers:
            tier.read(name, size - 100, 90)
            assert tiers[0].ais("GET", name, headers=[("Range", form)]).body == answers[0].body
            assert tier.s3("HEAD", name).header("content-length") == str(size)
    assert warm == NOTHING


def test_readers_of_the_same_missing_blocks_share_one_request(tier):
    tier.rule(immutable=True)
    tier.make("o", GIB)
    tier.read("o", 0, 1)
    tier.origin.set(delay_ms=50)
    with tier.counting() as seen:
        together([lambda: tier.read("o", 50 * MIB - 5, MIB + 10)] * 50)
        tier.wait_until_cached("o", MIB + 11)
    assert seen == {"gets": 1, "heads": 0, "bytes": MIB + 10}


@pytest.mark.parametrize("length", [1, 16 << 10, 110_000, 700_000, 3 * MIB + 7])
def test_a_range_costs_its_own_bytes_once(node, tier, length):
    tier.rule(immutable=True)
    tier.make("o", GIB)
    starts = [number * 5 * MIB + number * 99_991 % MIB for number in random.Random(1).sample(range(200), 12)]
    for expected in ({"gets": 12, "heads": 0, "bytes": 12 * length}, NOTHING):
        with tier.counting() as seen:
            for start in starts:
                tier.read("o", start, length)
        assert seen == expected
        if length == 110_000:
            kill(node, tier)
            node.start()


@pytest.mark.parametrize("length", [MIB // 2, 5 * MIB // 4, 5 * MIB // 2, 15 * MIB // 2])
def test_adjacent_ranges_that_arrive_together_fetch_no_byte_twice(tier, length):
    """Some of them count as sequential and want whole blocks, while their neighbours want fragments of the same blocks."""
    tier.rule(immutable=True)
    for name in "abcdef":
        tier.make(name, 8 * length + 1)
        tier.read(name, 8 * length, 1)
        with tier.counting() as seen:
            together([lambda n=n, name=name: tier.read(name, n * length, length) for n in range(8)])
            tier.wait_until_cached(name, "whole")
        assert seen["bytes"] == 8 * length


@pytest.mark.parametrize("arrived", [20_000, 256 << 10, 600_001, MIB - 1])
def test_a_block_whose_download_pauses_is_read_meanwhile_and_kept(tier, arrived):
    tier.rule(immutable=True)
    tier.make("o", GIB)
    tier.read("o", 0, 1)
    tier.origin.set(stall_after=arrived)

    def meanwhile():
        wait_for(lambda: tier.origin.counts()["get_total"])
        tier.read("o", 5 * MIB + arrived - 10_000, 5000)
        tier.origin.set(stall_after=-1)

    with tier.counting():
        together([lambda: tier.read("o", 5 * MIB, MIB), meanwhile])
    with tier.counting() as seen:
        tier.read("o", 5 * MIB, MIB)
    assert seen == NOTHING


def test_a_range_that_opens_a_file_costs_one_request(tier):
    tier.make("o", GIB)
    tier.read("o", 5 * MIB, 100)
    for expected in ({"gets": 1, "heads": 0, "bytes": 100}, {"gets": 0, "heads": 1, "bytes": 0}):
        with tier.counting() as seen:
            tier.read("o", 0, 100)
        assert seen == expected
    for seed, length in (("second", 100), ("third", 200)):
        tier.make("o", GIB, seed)
        tier.read("o", 0, length, seed)


def test_an_evicted_object_costs_its_next_reader_no_further_bytes(tier):
    tier.rule(immutable=True)
    tier.make("o", GIB)
    for start in range(0, 6 * MIB, 700_000):
        tier.read("o", start, 700_000)
    tier.read("o", 100 * MIB + 5, 900_000)
    assert tier.evict("o").status < 300
    with tier.counting() as seen:
        for start in (200 * MIB + 5, 100 * MIB + 50_000, 7 * MIB + 50_000, 50_000):
            tier.read("o", start, 100)
    assert seen == {"gets": 4, "heads": 0, "bytes": 400}


def test_ranges_within_fragments_need_no_origin_after_a_kill(node, tier):
    tier.rule(immutable=True)
    tier.make("o", GIB)
    for start, length in ((5_000_000, 900_000), (5_900_000, 100_000), (50 * MIB + 9, 3 * MIB)):
        tier.read("o", start, length)
    kill(node, tier)
    node.start()
    with tier.counting() as seen:
        for start, length in ((5_300_000, 100), (5_100_000, 850_000), (50 * MIB + 99, 3 * MIB - 200)):
            tier.read("o", start, length)
    assert seen == NOTHING


def test_ranges_that_never_repeat_end_with_their_block(tier):
    tier.make("o", GIB)
    chance = random.Random(1)
    with tier.counting() as seen:
        for _ in range(200):
            tier.read("o", 7 * MIB + chance.randrange(MIB - FOOTER), FOOTER)
        tier.wait_until_cached("o", MIB)
    assert seen["gets"] <= 18 and seen["bytes"] <= 2 * MIB + FOOTER


@pytest.mark.parametrize("size", [MIB, 3 * MIB, 20 * MIB])
def test_a_warm_range_reads_little_more_than_its_bytes_from_the_disk(node, tier, size):
    name, starts = f"fine-{size}", range(1000, MIB - FOOTER, 2 * FOOTER + 1111)
    tier.make(name, size)
    Read(tier.port, f"/s3/{tier.bucket}/{name}", name, size)
    with found(node.mountpaths, f"@aws/*/%ob/{name}")[0].open("r+b") as file:
        # Only a read of these bytes would find the damage, and ask the origin.
        for start in starts:
            file.seek((start + FOOTER) // (32 << 10) * (32 << 10) + (32 << 10))
            file.write(b"damage")
    with tier.counting() as seen:
        for start in starts:
            tier.read(name, start, FOOTER)
    assert seen == NOTHING


@pytest.mark.parametrize(("size", "form"), [(MIB, "0-8388607"), (3 * MIB + 1, "0-"), (1000, "0-65535"), (60_000, "-65536"), (1, "0-0")])
def test_a_range_that_brings_the_whole_object_caches_it(tier, size, form):
    tier.make("o", size)
    with tier.counting() as seen:
        assert tier.s3("GET", "o", Range=f"bytes={form}").status == 206
        Read(tier.port, f"/s3/{tier.bucket}/o", "o", size)
    assert seen == {"gets": 1, "heads": 0, "bytes": size}
    assert tier.cached("o") == "whole"


@pytest.mark.parametrize("state", ["unread", "partial"])
def test_a_read_that_sends_nothing_downloads_nothing(tier, state):
    tier.make("o", GIB)
    if state == "partial":
        tier.read("o", 0, 1)
        tier.wait_until_cached("o", 1)
    with tier.counting() as seen:
        for status, name, headers in [
            (304, "o", {"If_None_Match": '"o"'}),
            (304, "o", {"If_None_Match": '"o"', "Range": f"bytes={9 * MIB}-"}),
            (304, "o", {"If_Modified_Since": "Tue, 04 Mar 2025 05:06:07 GMT"}),
            (412, "o", {"If_Match": '"other"'}),
            (412, "o", {"If_Match": '"other"', "Range": f"bytes={2 * GIB}-"}),
            (416, "o", {"Range": f"bytes={2 * GIB}-"}),
            (416, "o?partNumber=2", {}),
        ]:
            assert tier.s3("GET", name, **headers).status == status, (name, headers)
        assert tier.ais("GET", "o", headers=[("Range", "bytes=9-1")]).status == 416
    assert seen["bytes"] == 0


def complete(tier, name, size, step):
    """Reads a whole object in shuffled ranges."""
    starts = list(range(0, size, step))
    random.Random(1).shuffle(starts)
    for start in starts:
        assert tier.s3("GET", name, Range=f"bytes={start}-{start + step - 1}").status == 206
    tier.wait_until_cached(name, "whole")


def prefetch(tier, name):
    order = json.dumps({"action": "prefetch-listrange", "value": {"objnames": [name]}}).encode()
    job = ask(tier.port, "POST", f"/v1/buckets/{tier.bucket}?provider=aws", order).body.decode()
    subprocess.run([binary(), "job", "wait", job, "--endpoint", f"http://127.0.0.1:{tier.port}"], check=True, capture_output=True)


def listed(tier):
    command = [binary(), "ls", "--cached", f"s3://{tier.bucket}/", "--endpoint", f"http://127.0.0.1:{tier.port}"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def figures(tier):
    """The cached objects, the partial objects and the cached bytes, as `weir cache` shows them."""
    command = [binary(), "cache", "--json", "--endpoint", f"http://127.0.0.1:{tier.port}"]
    buckets = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["buckets"]
    [own] = [bucket.get("figures", bucket) for bucket in buckets if tier.bucket in str(bucket["bucket"])]
    return own["cached_objects"], own["partial_objects"], own["cached_bytes"]


@pytest.mark.parametrize("step", [700_000, MIB, 8 * MIB])
def test_an_object_with_all_its_blocks_is_cached_without_a_second_write(node, tier, step):
    name, size = f"complete-{step}", 12 * MIB + 77
    tier.rule(immutable=True)
    tier.make(name, size)
    with tier.counting() as seen:
        complete(tier, name, size, step)
    assert (seen["bytes"], seen["heads"]) == (size, 1)
    before = blocks(node, name)
    for _ in range(2):
        with tier.counting() as seen:
            Read(tier.port, f"/s3/{tier.bucket}/{name}", name, size)
            assert [tier.ais("GET", name).body] == batch(tier, {"objname": name}) == [data.content(name, size)]
            prefetch(tier, name)
            assert tier.s3("GET", name, x_amz_checksum_mode="ENABLED").status == 200
        assert seen == NOTHING and name in listed(tier) and "partial" not in listed(tier)
        wait_for(lambda: figures(tier) == (1, 0, size))
        kill(node, tier)
        node.start()
    assert blocks(node, name) == before and not list(found(node.mountpaths, f"@aws/*/%ob/{name}"))


def test_a_complete_object_that_loses_a_block_is_partial_until_it_has_it_again(node, tier):
    tier.rule(immutable=True)
    tier.make("lossy", 4 * MIB)
    complete(tier, "lossy", 4 * MIB, MIB)
    block = blocks(node, "lossy")[2]
    with open(block.path, "r+b") as file:
        file.seek(block.offset)
        file.write(b"damage")
    Read(tier.port, f"/s3/{tier.bucket}/lossy", "lossy", 4 * MIB)
    tier.origin.set(fail=500)
    with pytest.raises(AssertionError):
        Read(tier.port, f"/s3/{tier.bucket}/lossy", "lossy", 4 * MIB)
    assert tier.cached("lossy") == 3 * MIB
    tier.origin.set(fail=0)
    with tier.counting() as seen:
        complete(tier, "lossy", 4 * MIB, MIB)
    assert seen == {"gets": 1, "heads": 0, "bytes": MIB}


def test_the_blocks_of_an_archive_become_a_file_when_a_member_is_read(node, tier):
    members = shards(tier)
    complete(tier, "s.tar", int(tier.s3("HEAD", "s.tar").header("content-length")), MIB)
    with tier.counting() as seen:
        assert tier.ais("GET", "s.tar", "&archpath=2.bin").body == members["2.bin"]
    assert seen["bytes"] == 0 and found(node.mountpaths, f"@aws/{tier.bucket}/%ob/s.tar")


@pytest.mark.parametrize("how", ["get", "prefetch", "batch"])
def test_a_whole_read_takes_only_the_gaps_from_the_origin(tier, how):
    size = 9 * MIB + 5
    tier.make("o", size)
    for start in (0, 4 * MIB, 9 * MIB):
        tier.read("o", start, min(MIB, size - start))
    tier.wait_until_cached("o", 2 * MIB + 5)
    with tier.counting() as seen:
        if how == "prefetch":
            prefetch(tier, "o")
        elif how == "batch":
            assert batch(tier, {"objname": "o"}) == [data.content("o", size)]
        else:
            Read(tier.port, f"/s3/{tier.bucket}/o", "o", size)
        tier.wait_until_cached("o", "whole")
        Read(tier.port, f"/s3/{tier.bucket}/o", "o", size)
    assert (seen["gets"], seen["bytes"]) == (2, 7 * MIB)


def test_a_forward_reader_is_read_ahead_of_and_a_second_pass_is_not(tier):
    tier.make("o", GIB)

    def forward():
        for start in range(0, 40 * MIB, MIB // 2):
            tier.read("o", start, MIB // 2)

    with tier.counting() as first:
        forward()
        wait_for(lambda: tier.cached("o") >= 72 * MIB)
    assert first["gets"] < 20 and first["bytes"] <= 80 * MIB
    with tier.counting() as second:
        forward()
    assert second["gets"] == 0


def test_a_new_version_at_the_origin_is_never_mixed_with_old_blocks(node, tier):
    tier.make("mixed", 20 * MIB, "old")
    tier.read("mixed", 0, 2 * MIB, "old")
    tier.make("mixed", 20 * MIB, "new")
    tier.read("mixed", 1, MIB, "old")
    assert tier.s3("GET", "mixed", Range=f"bytes={MIB}-{3 * MIB - 1}", If_Match='"old"').status == 412
    tier.read("mixed", 0, 4 * MIB, "new")
    tier.wait_until_cached("mixed", 4 * MIB)
    assert len(blocks(node, "mixed")) == 4
    tier.make("mixed", 3 * MIB, "third")
    Read(tier.port, f"/s3/{tier.bucket}/mixed", "third", 3 * MIB)
    assert not blocks(node, "mixed")


@pytest.mark.parametrize("length", [15 * MIB, 80 * MIB])
def test_a_long_read_that_meets_a_new_version_gets_all_of_that(tier, length):
    tier.make("o", 90 * MIB, "old")
    tier.read("o", 0, 10 * MIB, "old")
    tier.make("o", 90 * MIB, "new")
    tier.read("o", 1, length, "new")


@pytest.mark.parametrize("change", ["put", "delete", "delete many", "evict", "evict the bucket"])
def test_a_change_through_weir_removes_the_blocks(node, tier, change):
    name = f"gone-{len(change)}"
    tier.make(name, 9 * MIB)
    tier.read(name, MIB, 2 * MIB)
    tier.wait_until_cached(name, 2 * MIB)
    assert len(blocks(node, name)) == 2
    if change == "put":
        assert tier.s3("PUT", name, b"new").status == 200
    elif change == "delete":
        assert tier.s3("DELETE", name).status == 204
    elif change == "delete many":
        order = f"<Delete><Object><Key>{name}</Key></Object></Delete>".encode()
        assert once(tier.port, "POST", f"/{tier.bucket}?delete", order, [("Content-MD5", data.content_md5(order))]).status == 200
    elif change == "evict":
        assert tier.evict(name).status == 200
    else:
        order = b'{"action":"evict-remote-bck"}'
        assert once(tier.port, "DELETE", f"/v1/buckets/{tier.bucket}?provider=aws", order).status == 200
    wait_for(lambda: not blocks(node, name))
    there, here = (once(port, "GET", f"/{tier.bucket}/{name}", headers=[("Range", "bytes=1-2")])
                   for port in (tier.origin.port, tier.port))
    assert here.status == there.status and (here.status == 404 or here.body == there.body)


def test_blocks_survive_a_kill_and_need_no_origin(node, tier):
    tier.rule(immutable=True)
    tier.make("o", GIB)
    tier.read("o", 5 * MIB, 3 * MIB)
    kill(node, tier)
    node.start()
    with tier.counting() as seen:
        tier.read("o", 5 * MIB, 3 * MIB)
    assert seen == NOTHING


@pytest.mark.parametrize("size, damage", [*((3 * MIB, damage) for damage in ("flipped", "zeros", "short", "removed")),
                                          *((size, damage) for size in (9 * MIB, 50_000, 9000) for damage in ("flipped", "zeros"))])
def test_damaged_bytes_are_read_from_the_origin_again(node, tier, damage, size):
    name, length = f"damaged-{damage}-{size}", min(size, 3 * MIB)
    tier.make(name, size)
    tier.read(name, 0, length)
    tier.wait_until_cached(name, "whole" if length == size else length)
    copy, = blocks(node, name)[1:2] or stored(node.mountpaths, tier.bucket, name)
    with open(copy.path, "r+b") as file:
        file.seek(copy.offset + length // 5)
        {"flipped": lambda: file.write(b"x" * 4), "zeros": lambda: file.write(bytes(4096)),
         "short": file.truncate, "removed": copy.path.unlink}[damage]()
    for _ in range(2):
        tier.read(name, 0, length)
    with tier.counting() as seen:
        tier.read(name, 1, length - 1)
    assert seen == NOTHING


@pytest.mark.parametrize("name", ["a//b", "dir/", "x" * 300, "ü/" * 341, "a.0.1"])
def test_any_name_has_blocks(tier, name):
    path = urllib.parse.quote(name)
    tier.make(name, 5 * MIB, "seed")
    tier.read(path, MIB, MIB, "seed")
    with tier.counting() as seen:
        tier.read(path, MIB, MIB, "seed")
    assert seen == NOTHING


def test_a_failing_origin_is_reported_and_leaves_no_hole(tier):
    tier.make("o", 9 * MIB)
    tier.read("o", 0, MIB)
    tier.origin.set(fail=500)
    assert tier.s3("GET", "o", Range=f"bytes=0-{2 * MIB}").status == 503
    tier.read("o", 0, MIB)
    tier.origin.set(fail=0, cut_after=1000)
    assert lose(tier.port, f"/s3/{tier.bucket}/o")[1] is None
    tier.origin.set(cut_after=-1)
    tier.read("o", 0, 9 * MIB)


def batch(tier, *items):
    order = json.dumps({"in": list(items), "strm": True, "coer": True}).encode()
    answer = ask(tier.port, "GET", f"/v1/ml/moss/{tier.bucket}?provider=aws", order)
    with tarfile.open(fileobj=io.BytesIO(answer.body)) as tar:
        assert not [name for name in tar.getnames() if "__404__" in name]
        return [tar.extractfile(member).read() for member in tar]


def test_a_range_in_a_batch_takes_its_bytes_only(tier):
    tier.make("o", GIB)
    item = {"objname": "o", "start": 7 * MIB, "length": 100}
    with tier.counting() as seen:
        for _ in range(2):
            assert batch(tier, item) == [data.content("o", 100, 7 * MIB)]
            tier.wait_until_cached("o", 100)
    assert (seen["gets"], seen["bytes"]) == (1, 100)


def shards(tier):
    """Puts a shard of each kind at the origin. Returns their members."""
    members = {f"{n}.bin": data.content("member", size, n) for n, size in enumerate([10, 3 * MIB, 5000, 700_000])}
    for name, mode in [("s.tar", "w"), ("s.tgz", "w:gz"), ("s.zip", None)]:
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode=mode) if mode else zipfile.ZipFile(packed, "w") as archive:
            for member, content in members.items():
                if mode:
                    info = tarfile.TarInfo(member)
                    info.size = len(content)
                    archive.addfile(info, io.BytesIO(content))
                else:
                    archive.writestr(member, content)
        once(tier.origin.port, "PUT", f"/{tier.bucket}/{name}", packed.getvalue())
    return members


@pytest.mark.parametrize("why", ["full", "rule"])
def test_every_kind_of_read_works_without_a_copy(node, tier, why):
    members = shards(tier)
    tier.make("o", 3 * MIB)
    tier.make("partial", 3 * MIB)
    tier.read("partial", MIB, MIB)
    if why == "rule":
        tier.rule(no_cache=True)
    with full(node) if why == "full" else contextlib.nullcontext():
        with tier.counting() as seen:
            Read(tier.port, f"/s3/{tier.bucket}/o", "o", 3 * MIB)
            assert batch(tier, {"objname": "o"}) == [data.content("o", 3 * MIB)]
            tier.read("o", MIB + 5, 10)
        assert (seen["gets"], seen["bytes"]) == (3, 6 * MIB + 10), "the origin is asked once for each read"
        Read(tier.port, f"/s3/{tier.bucket}/partial", "partial", 3 * MIB)
        for shard in ("s.tar", "s.tgz", "s.zip"):
            assert batch(tier, *({"objname": shard, "archpath": member} for member in members)) == list(members.values())
            assert tier.ais("GET", shard, "&archpath=2.bin").body == members["2.bin"]
        assert tier.s3("PUT", "written", b"bytes").status == 200
        assert [tier.cached(name) for name in ("o", "s.tar")] == [0, 0]
    if why == "rule":
        assert tier.s3("PUT", "copy", x_amz_copy_source=f"/{tier.bucket}/o").status == 200
        assert once(tier.origin.port, "GET", f"/{tier.bucket}/copy").body == data.content("o", 3 * MIB)
        assert [tier.cached(name) for name in ("written", "copy")] == [0, 0]


@pytest.mark.root
def test_an_object_larger_than_a_disk_is_cached_on_several(start, origin, tmp_path):
    with contextlib.ExitStack() as stack:
        paths = [stack.enter_context(disks.memory(tmp_path / f"disk{n}", "40m")) for n in range(4)]
        node = start("small-disks", mountpath_dirs=paths, origins=[origin.url])
        stack.callback(node.stop)
        tier = Tier(node.port, origin, "larger")
        tier.make("fits", 60 * MIB)
        Read(tier.port, "/s3/larger/fits", "fits", 60 * MIB)
        with tier.counting() as seen:
            Read(tier.port, "/s3/larger/fits", "fits", 60 * MIB)
        assert (seen["bytes"], tier.cached("fits")) == (0, "whole")
        # This one is larger than all disks together, so its blocks displace others and each other.
        tier.make("huge", 200 * MIB)
        for _ in range(2):
            Read(tier.port, "/s3/larger/huge", "huge", 200 * MIB)
        assert 60 * MIB < tier.cached("huge") < 160 * MIB


def test_blocks_move_with_their_disks(start, origin):
    node = with_ttl(start("moving", mountpaths=3, origins=[origin.url]))
    tier = Tier(node.port, origin, "moving")
    for name in "abcdef":
        tier.make(name, GIB)
        tier.read(name, 0, 3 * MIB)
    for disk in node.mountpaths[:2]:
        subprocess.run([binary(), "mountpath", "detach", disk, "--endpoint", node.url], check=True, capture_output=True)
        wait_for(lambda disk=disk: str(disk).encode() not in once(node.port, "GET", "/v1/daemon?what=mountpaths").body)
    with tier.counting() as seen:
        for name in "abcdef":
            tier.read(name, 1, 3 * MIB - 1)
    assert seen == NOTHING


@pytest.mark.parametrize("whole", [False, True], ids=["partial", "whole"])
def test_a_repeated_range_gets_the_same_answer_until_its_object_changes(tier, whole):
    """From the third read on, a connection's shard answers from the page cache."""
    tier.rule(immutable=True)
    tier.make("o", 200_000 if whole else 9 * MIB)
    if whole:
        assert {tier.s3("GET", "o").status for _ in range(8)} == {200}
    own = {"date", "x-amz-request-id", "cache-status"}
    with Wire(tier.port) as wire:
        def answers(asked):
            every = [wire.request("GET", f"/{tier.bucket}/o", headers=[("Range", asked)]) for _ in range(6)]
            return [(one.status, one.body, sorted(pair for pair in one.headers if pair[0].lower() not in own)) for one in every]

        for start, length in (5, 100), (70_000, 65_536):
            first, *later = answers(f"bytes={start}-{start + length - 1}")
            assert first[:2] == (206, data.content("o", length, start)) and all(answer == later[0] for answer in later)
            assert later[0][:2] == first[:2]
        assert tier.s3("PUT", "o", b"new content").status == 200
        assert {answer[:2] for answer in answers("bytes=5-104")} == {(206, b"ontent")}
        assert {answer[0] for answer in answers("bytes=70000-135535")} == {416}


@pytest.mark.parametrize("state, size", [*(("whole", size) for size in (0, 900, 110_000, 3 * MIB)), ("fragment", GIB), ("block", GIB)])
@pytest.mark.parametrize("checksums", [[], [("x-amz-checksum-mode", "ENABLED")]], ids=["plain", "checksums"])
def test_the_short_path_answers_as_the_usual_one(tier, state, size, checksums):
    """A condition that holds sends a request down the usual path."""
    tier.rule(immutable=True)
    tier.make("a b/ü", size, "seed")
    name, own = urllib.parse.quote("a b/ü"), {"date", "x-amz-request-id"}
    first = {"whole": [], "fragment": [("Range", "bytes=5000-70535")], "block": [("Range", f"bytes=0-{MIB - 1}")]}[state]
    ranges = [[("Range", f"bytes={asked}")] for asked in ("5000-70535", "5001-5002", f"{size}-", "7-", "9-3")[:3 if size == GIB else 5]]

    def answer(headers, query=""):
        one = once(tier.port, "GET", f"/{tier.bucket}/{name}{query}", headers=headers + checksums)
        return one.status, one.status < 300 and (one.body, sorted(pair for pair in one.headers if pair[0].lower() not in own))

    assert answer(first)[0] < 300
    for asked in [first, *ranges]:
        short = [answer(asked), answer(asked, "?x-id=GetObject"), answer(asked), answer(asked)]
        assert short == [answer([*asked, ("If-None-Match", '"other"')])] * 4, asked


@pytest.mark.parametrize("damaged", [0, 1])
@pytest.mark.parametrize("before", [1, 20_000, 109_999])
def test_a_range_in_two_fragments_is_a_hit_and_survives_damage_to_either(node, tier, before, damaged):
    name = f"two-{before}-{damaged}"
    tier.rule(immutable=True)
    tier.make(name, GIB)
    tier.read(name, MIB - before, 110_000)
    tier.wait_until_cached(name, 110_000)
    fragment = blocks(node, name)[damaged]
    with open(fragment.path, "r+b") as file:
        file.seek(fragment.offset)
        flipped = bytes([file.read(1)[0] ^ 1])
        file.seek(fragment.offset)
        file.write(flipped)
    for _ in range(2):
        tier.read(name, MIB - before, 110_000)
    tier.wait_until_cached(name, 110_000)
    with tier.counting() as seen:
        for _ in range(4):
            tier.read(name, MIB - before, 110_000)
    assert seen == NOTHING
