"""Direct batches over HTTPS, at a gateway and at each of three targets. Each item must fare as its GET would."""

import gzip
import io
import itertools
import json
import random
import tarfile
import threading
import zipfile

import pytest
from harness import data, direct, minio
from harness.data import MIB
from harness.extents import stored
from harness.gate import QUICK_ORIGIN, Gate, Passage
from harness.losses import until
from harness.node import ORIGIN_KEYS
from harness.stage import tar
from harness.wire import once

pytest.importorskip("boto3")
from harness.mount_site import Site  # noqa: E402
from harness.team import audited  # noqa: E402

NUMBERS, NODES = itertools.count(), range(4)
# On both sides of each size at which a node changes its way to read or to send.
FILES = {f"f{size}": data.content(f"{size}", size) for size in (0, 1, 10_000, 65_536, 65_537, 131_072, 131_073, 262_145, MIB)}
PROPERTIES = {"plain": [], "protected": ["ec.enabled=true", "ec.objsize_limit=-1", "ec.parity_slices=1"]}


@pytest.fixture(scope="module")
def world(scratch):
    options = {"gateways": 1, "environment": ORIGIN_KEYS | QUICK_ORIGIN, "audit": {"log": "changes"}}
    with minio.minio(scratch) as url, Gate(url) as gate, Site(scratch("site"), origins=[gate.url], **options) as site:
        site.weir("cluster", "wait")
        yield site, gate, minio.direct(url), site.s3()


class Bucket:
    """A new bucket with these objects. Those of a remote one are only at its origin."""

    def __init__(self, world, kind, objects):
        self.site, self.gate, origin, self.s3 = world
        self.writer = origin if kind == "remote" else self.s3
        if kind in PROPERTIES:
            self.name, self.provider = self.site.bucket(*PROPERTIES[kind]), "ais"
            self.site.weir("cluster", "wait")
        else:
            self.name, self.provider = f"far{next(NUMBERS)}", "aws"
            origin.create_bucket(Bucket=self.name)
        if kind == "write-back":
            self.site.weir("cache", "set", f"s3://{self.name}", "--write-back")
        for key, body in objects.items():
            self.put(key, body)

    def put(self, key, body, **more):
        self.writer.put_object(Bucket=self.name, Key=key, Body=body, **more)

    def item(self, key, **more):
        return direct.item(self.name, key, provider=self.provider, **more)

    def read(self, items, user="root", path=direct.PATH, **more):
        answer = self.site.ask(user, "POST", path, b"".join(items), **more)
        assert answer.status == 200, answer
        return direct.frames(answer.body)

    def expect(self, expected, nodes=NODES, **more):
        """`expected` has the content or the status of each item."""
        for node in nodes:
            for (item, wanted), frame in zip(expected.items(), self.read(expected, node=node, **more), strict=True):
                is_right = wanted == (frame.body if frame.status == 200 else frame.status)
                assert is_right, (node, item, frame.status, frame.body[:200])

    def samples(self, shard):
        """The name of each member, and the item that reads it."""
        samples, start = [], 0
        while True:
            [frame] = self.read([self.item(shard, span=(start, 0))], path=direct.MEMBERS)
            assert frame.status == 200 and len(frame.body) <= 128 << 10, frame
            start, members = direct.page(frame.body)
            samples += [(name, how and self.item(shard, version=frame.version, **how)) for name, how in members]
            if not start:
                return samples

    def owner(self, key):
        nodes = self.site.nodes
        bearer = [("Authorization", f"Bearer {self.site.tokens['root']}")]
        answer = once(nodes[0].port, "HEAD", f"/v1/objects/{self.name}/{key}?provider={self.provider}", headers=bearer)
        return next(node for node in nodes if f":{node.port}/" in answer.header("location"))


def zipped(files):
    with zipfile.ZipFile(packed := io.BytesIO(), "w") as archive:
        for number, (name, body) in enumerate(files.items()):
            archive.writestr(name, body, zipfile.ZIP_DEFLATED if number % 2 else zipfile.ZIP_STORED)
    return packed.getvalue()


@pytest.mark.parametrize("kind", ["plain", "protected", "remote", "write-back"])
def test_each_item_has_its_own_outcome(world, kind):
    large = data.content("large", MIB + 1)
    bucket = Bucket(world, kind, {})
    item = bucket.item
    with bucket.gate.closed():
        for key, body in (FILES | {"large": large, "s.tar": tar({"m": b"member"})}).items():
            bucket.put(key, body)
        bucket.expect({
            item("absent"): 404, direct.item("absent", "f1"): 404, item("s.tar", member="absent"): 404,
            item("f10000", span=(9990, 100)): FILES["f10000"][9990:], item("f1", span=(5, 5)): b"", item("f0", span=(0, 5)): b"",
            item("large", span=(1, 2**64 - 1)): large[1:], item("large", span=(7, 0)): b"", item("large"): 303,
            item("s.tar", member="m", span=(3, 9)): b"ber", item("f10000", member="m"): 422, item("f1", version=1): 412,
            item("f1", crc=1): 422, item("f10000", span=(1, 99), crc=1): 422, item("large", span=(1, MIB), crc=1): 422,
            **{item(key): body for key, body in FILES.items()},
        })
        [whole, part] = bucket.read([item("large"), item("large", span=(0, 1))])
        assert (whole.version, whole.size) == (part.version, len(large))
    if kind == "write-back":
        bucket.site.weir("flush", f"s3://{bucket.name}")
    bucket.expect({item("large", span=(0, 1), version=whole.version): large[:1]})


@pytest.mark.parametrize("shard", ["s.tar", "s.tgz", "s.zip"])
def test_listed_members_are_read_until_their_shard_changes(world, shard):
    pack = {"s.tar": tar, "s.tgz": lambda files: gzip.compress(tar(files), 1), "s.zip": zipped}[shard]
    files = FILES | {f"{shard}/f1": b"not f1", "large": data.content("large", 2 * MIB)}
    bucket = Bucket(world, "plain", {shard: pack(files)})
    samples = dict(bucket.samples(shard))
    assert list(samples) == list(files)
    expected = {samples[name]: 303 if (shard, name) == ("s.tar", "large") else body for name, body in files.items()}
    bucket.expect(expected | {bucket.item(shard, member=name): body for name, body in files.items()})
    bucket.put(shard, pack({"other": b"x"}))
    bucket.expect(dict.fromkeys(expected, 412))


def test_a_long_shard_has_pages_and_a_hot_index(world):
    files = {f"{number:090}.bin": b"%05d" % number * 300 for number in range(4200)}
    bucket = Bucket(world, "plain", {"s.tar": tar(files)})
    names = random.Random(1).sample(list(files), 600)
    bucket.expect({bucket.item("s.tar", member=name): files.get(name, 404) for name in [*names, "absent"]}, nodes=[0])
    assert [name for name, _ in bucket.samples("s.tar")] == list(files)


def test_a_listing_marks_the_members_that_cannot_be_read(world):
    link = tarfile.TarInfo("link")
    link.type, link.linkname = tarfile.SYMTYPE, "a"
    shard = (link.tobuf() + tar({"a": b"old"})[:1024] + tar({"a": b"new"}))[: tarfile.RECORDSIZE]
    bucket = Bucket(world, "plain", {"s.tar": shard, "s.tgz": gzip.compress(shard)})
    for key, expected in ("s.tar", [None, b"old", b"new"]), ("s.tgz", [None, None, b"new"]):
        assert [item and bucket.read([item])[0].body for _, item in bucket.samples(key)] == expected


@pytest.mark.parametrize("kind", ["plain", "protected", "remote"])
def test_corrupt_bytes_come_from_another_copy_or_not_at_all(world, kind):
    files = {"bad": FILES["f10000"], "gap": FILES[f"f{MIB}"], "good": b"good"}
    objects = {"range.tar": tar(files), "name.tar": tar(files), "object": files["gap"]}
    bucket = Bucket(world, kind, objects)
    samples = dict(bucket.samples("range.tar"))
    expected = {samples["bad"]: files["bad"], bucket.item("name.tar", member="bad"): files["bad"], bucket.item("object"): files["gap"]}
    bucket.expect(expected)
    for key, body in objects.items():
        [copy] = until("the copy", lambda key=key: stored(bucket.owner(key).mountpaths, bucket.name, key))
        at = MIB - 1 if key == "object" else 600
        with copy.path.open("r+b") as file:
            file.seek(copy.offset + at)
            file.write(bytes([body[at] ^ 1]))
    bucket.expect((dict.fromkeys(expected, 422) if kind == "plain" else expected) | {samples["good"]: b"good"})


def test_cold_items_are_fetched_in_parallel_and_revalidated(world, monkeypatch):
    bucket = Bucket(world, "remote", {f"k{number}": b"old" for number in range(12)})
    barrier = threading.Barrier(12, timeout=60)

    def together(passage):
        if "/k" in passage.path and next(arrivals) < barrier.parties:
            barrier.wait()
        passage.serve()
    arrivals = itertools.count()
    monkeypatch.setattr(Passage, "do_GET", together)
    bucket.expect({bucket.item(f"k{number}"): b"old" for number in range(12)})
    assert not barrier.broken
    for key in "k0", "k1", "new":
        bucket.put(key, b"new")
    bucket.expect({bucket.item("k0"): b"new"}, headers=[("Cache-Control", "no-cache")])
    # Equal bytes have equal ETags. A client that knows the newer version makes the owner revalidate.
    [new] = bucket.read([bucket.item("new")])
    until("the new version", lambda: bucket.read([bucket.item("k1", version=new.version)]) == [new], 30)


def test_denials_and_rate_limits_apply_to_each_item(world):
    shard = tar({"m": b"member"})
    bucket = Bucket(world, "plain", {"open.tar": shard, "secret.tar": shard})
    site, item = bucket.site, bucket.item
    bucket.put("tagged.tar", shard, Tagging="secret=yes")
    site.add("eve", "--read", f"ais://{bucket.name}")
    deny = {"Effect": "Deny", "Principal": {"AWS": "eve"}, "Action": "s3:GetObject"}
    is_tagged = {"StringEquals": {"s3:ExistingObjectTag/secret": "yes"}}
    statements = [deny | {"Resource": f"arn:aws:s3:::{bucket.name}/secret*"},
                  deny | {"Resource": f"arn:aws:s3:::{bucket.name}/*", "Condition": is_tagged}]
    bucket.s3.put_bucket_policy(Bucket=bucket.name, Policy=json.dumps({"Version": "2012-10-17", "Statement": statements}))
    denied = [item(key, **how) for key in ("secret.tar", "tagged.tar", "secret-absent") for how in ({}, {"member": "m"}, {"version": 1})]
    bucket.expect({item("open.tar", member="m"): b"member", **dict.fromkeys(denied, 403)}, user="eve")
    assert {(frame.status, frame.version, frame.size) for frame in bucket.read(denied, "eve", direct.MEMBERS)} == {(403, 0, 0)}
    until("the audit log", lambda: audited(site.nodes, user="eve", status=403, detail=f"ais://{bucket.name}/secret.tar"))
    assert not audited(site.nodes, path=direct.PATH, status=200)
    site.weir("rate", "set", "eve", "--requests", "5")
    statuses = [frame.status for frame in bucket.read([item("open.tar")] * 500, "eve")]
    assert statuses[0] == 200 and statuses.count(429) > 400


def test_malformed_requests_are_refused(world):
    site, item = world[0], direct.item("b", "k")
    for body in b"", item[:-1], item * 4097, b"\xff" + item[1:], direct.item("b", ""):
        assert site.ask("root", "POST", direct.PATH, body).status == 400
    assert site.ask("root", "GET", direct.PATH, item).status == 405
    assert site.ask(None, "POST", direct.PATH, item).status == 401


def test_items_fail_over_and_need_no_quorum(world):
    """It leaves the cluster broken, so it is the last test."""
    objects = {f"k{number}": b"%d" % number for number in range(24)}
    plain, protected, remote = (Bucket(world, kind, objects) for kind in ("plain", "protected", "remote"))
    site, expected = plain.site, {}
    remote.expect({remote.item("k0"): b"0"})
    for bucket in plain, protected, remote:
        expected[bucket] = {bucket.item(key): body for key, body in objects.items()}
    expected[plain] |= {plain.item(key): 503 for key in objects if plain.owner(key) is site.nodes[3]}
    site.nodes[3].kill9()
    plain.expect(expected[remote] | expected[protected] | expected[plain], nodes=[0, 1, 2])
    site.nodes[0].kill9()
    until("the lease is over", lambda: site.ask("root", "POST", direct.PATH, plain.item("k0"), node=1).header("weir-stale"))
    plain.expect(expected[remote] | expected[plain], nodes=[1, 2])
