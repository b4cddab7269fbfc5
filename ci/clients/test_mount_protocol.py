"""The requests of docs/internals/mount-protocol.md about objects, sent without a mount and through each node in turn."""

import itertools
import json
import os
import socket
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data, disks
from harness.data import MIB
from harness.gate import QUICK_ORIGIN, Gate, Passage
from harness.losses import until
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS
from harness.wire import Wire, once

pytest.importorskip("boto3")
from harness.mount_site import Site  # noqa: E402

NUMBERS = itertools.count()
DESCRIBED = {"ContentType": "text/csv", "CacheControl": "max-age=1", "Metadata": {"by": "me"}}


@pytest.fixture(scope="module")
def world(scratch):
    environment = ORIGIN_KEYS | QUICK_ORIGIN
    with minio(scratch) as url, Gate(url) as gate, Site(scratch("site"), origins=[gate.url], environment=environment) as site:
        site.weir("cluster", "wait")
        site.add_cache_node()
        yield site, gate, direct(url), site.s3()


class Bucket:
    def __init__(self, world, kind="plain"):
        self.site, self.gate, self.direct, self.s3 = world
        self.kind, self.nodes = kind, itertools.cycle(filter(None, [*self.site.nodes, self.site.cache, self.site.nodes[-1]]))
        if kind in ("plain", "protected"):
            self.name = self.site.bucket(*(["ec.enabled=true", "ec.objsize_limit=-1", "ec.parity_slices=1"] if kind == "protected" else []))
            self.provider, self.uri = "ais", f"ais://{self.name}"
        else:
            self.name = f"far{next(NUMBERS)}"
            self.provider, self.uri = "aws", f"s3://{self.name}"
            self.direct.create_bucket(Bucket=self.name)
            self.site.weir(*(["cache", "set", self.uri, "--write-back"] if kind == "write-back" else ["ls", self.uri]))

    def at(self, key):
        return {"Bucket": self.name, "Key": key}

    def fields(self, user="root", **more):
        named = [(name.replace("_", "-") if name.startswith("if") else f"weir-{name}", value) for name, value in more.items()]
        return [("Authorization", f"Bearer {self.site.tokens[user]}"), ("Weir-Relay", "mount"), *named]

    def target(self, key):
        return f"/v1/objects/{self.name}/{key}?provider={self.provider}"

    def ask(self, method, key, body=None, query="", status=200, **more):
        answer = once(next(self.nodes).port, method, self.target(key) + query, body, self.fields(**more))
        assert status in (None, answer.status), answer
        return answer

    def put(self, key, body=b"x", **more):
        return self.ask("PUT", key, body, **more)

    def append(self, key, old, offset, body=b"+", **more):
        return self.put(key, body, append=offset, if_match=etag(old), **more)

    def copy(self, key, to, into=None, **more):
        return self.put(key, b"", query="&object_to=" + urllib.parse.quote(f"{self.provider}/@#/{into or self.name}/{to}", ""), **more)

    def flush(self):
        if self.kind == "write-back":
            self.site.weir("flush", self.uri)

    def stored(self):
        self.flush()
        client = self.s3 if self.provider == "ais" else self.direct
        keys = [row["Key"] for row in client.list_objects_v2(Bucket=self.name).get("Contents", [])]
        return {key: client.get_object(**self.at(key))["Body"].read() for key in keys}

    def deny(self, *actions):
        statement = {"Effect": "Deny", "Principal": "*", "Action": actions, "Resource": f"arn:aws:s3:::{self.name}/*"}
        self.site.weir("bucket", "policy", "set", self.uri, json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    def hand_over(self, key, **more):
        fields = "".join(f"{name}: {value}\r\n" for name, value in self.fields(**more, **{"pass": "now"}))
        with Wire(0) as wire:
            wire.socket = socket.socket(socket.AF_UNIX)
            wire.socket.settimeout(60)
            wire.socket.connect(self.site.socket(self.site.cache))
            wire.send(f"GET {self.target(key)} HTTP/1.1\r\nHost: localhost\r\n{fields}\r\n".encode())
            wire.buffer, files, *_ = socket.recv_fds(wire.socket, 4096, 1)
            answer = wire.read()
        for file in files:
            answer.body = os.pread(file, 2 * MIB, 0)
            os.close(file)
        return answer


@pytest.fixture(params=["plain", "protected", "remote", "write-back"])
def bucket(request, world):
    return Bucket(world, request.param)


def etag(answer):
    return f'"{answer.header("weir-etag")}"'


def version(answer):
    return [answer.header(f"weir-{name}") for name in ("etag", "modified", "log")]


def winner(call, refusal=412):
    with ThreadPoolExecutor(6) as pool:
        statuses = [answer.status for answer in pool.map(call, range(6))]
    assert sorted(statuses) == [200] + [refusal] * 5
    return statuses.index(200)


def test_a_log_grows_by_appends(bucket):
    last, whole = bucket.put("log", b"", log="id"), b""
    for size in (3, 0, 70_000, 9 * MIB + 1, 5):
        old, piece = last, data.content(f"{size}", size)
        last, whole = bucket.append("log", last, len(whole), piece, log="id"), whole + piece
    bucket.append("log", old, len(whole), status=412)
    bucket.append("log", last, len(whole) - 1, status=412)
    bucket.append("log", last, 2**64 - 1, status=412)
    bucket.append("absent", last, 0, status=404)
    assert bucket.stored() == {"log": whole} and version(bucket.ask("HEAD", "log"))[::2] == version(last)[::2]


def test_an_append_shares_the_extents_of_a_large_log(scratch):
    with disks.disk(scratch("xfs") / "disk", 2048 * MIB) as disk, Site(disk.path, hosts=1) as site:
        bucket, whole = Bucket((site, None, None, site.s3())), data.content("log", 12 * MIB)
        last = bucket.put("log", whole)
        for piece in (b"", b"line", data.content("more", MIB + 1), b"end"):
            last, whole = bucket.append("log", last, len(whole), piece), whole + piece
            # Only this checksum is known without reading the old bytes.
            assert last.header("ais-checksum-type") == "crc32c"
        assert bucket.stored() == {"log": whole}


def test_only_a_move_keeps_the_log_id(bucket):
    bucket.put("0", log="id")
    for n in range(6):
        bucket.flush()
        old = bucket.ask("HEAD", f"{n}")
        # Repeated reads take the fast path.
        assert all(version(bucket.ask("GET", f"{n}")) == version(old) for _ in range(6))
        assert bucket.copy(f"{n}", "copy").header("weir-log") is None
        moved = bucket.copy(f"{n}", f"{n + 1}", move=1)
        assert [moved.header(f"weir-{name}") for name in ("log", "size", "source-etag")] == ["id", "1", old.header("weir-etag")]
    bucket.s3.copy_object(**bucket.at("copy"), CopySource=bucket.at("6"))
    assert bucket.ask("HEAD", "copy").header("weir-log") is bucket.put("6", keep="metadata").header("weir-log") is None
    assert bucket.stored() == {"6": b"x", "copy": b"x"}


def test_writes_keep_metadata_and_tags(bucket):
    bucket.s3.put_object(**bucket.at("a"), Body=b"1", Tagging="k=v", **DESCRIBED)
    bucket.append("a", bucket.put("a", b"2", keep="metadata"), 1)
    upload = "&uploadId=" + bucket.ask("POST", "a", b'{"action": "mpt-upload"}', keep="metadata").body.decode()
    bucket.put("a", b"3", query=f"{upload}&partNumber=1")
    bucket.ask("POST", "a", b'{"action": "mpt-complete", "value": [{"part-number": 1}]}', upload)
    bucket.copy("a", "b", move=1)
    bucket.put("new", keep="metadata")
    assert bucket.stored() == {"b": b"3", "new": b"x"}
    client = bucket.s3 if bucket.provider == "ais" else bucket.direct
    head = client.head_object(**bucket.at("b"))
    head["Metadata"].pop("weirwritten", None)
    assert DESCRIBED.items() <= head.items()
    assert client.get_object_tagging(**bucket.at("b"))["TagSet"] == [{"Key": "k", "Value": "v"}]


def test_each_race_has_one_winner(bucket):
    creator = winner(lambda n: bucket.put("a", b"%d" % n, if_none_match="*", creator=n, status=None))
    first = bucket.put("a", b"%d" % creator, if_none_match="*", creator=creator)
    winner(lambda _: bucket.copy("a", "link", if_none_match="*", status=None))
    appender = winner(lambda n: bucket.append("a", first, 1, b"%d" % n, status=None))
    for key in ("a", "link"):
        bucket.put(key, if_none_match="*", creator=creator, status=412)
    bucket.copy("a", "link", if_none_match="*", move=1, status=412)
    mover = winner(lambda n: bucket.copy("a", f"to{n}", move=1, status=None), 404)
    assert bucket.stored() == {"link": b"%d" % creator, f"to{mover}": b"%d%d" % (creator, appender)}


def test_a_move_leaves_a_source_that_was_replaced_meanwhile(world):
    bucket = Bucket(world, "remote")
    bucket.put("a", b"old")
    bucket.gate.calls.clear()
    with ThreadPoolExecutor() as pool, bucket.gate.closed():
        move = pool.submit(bucket.copy, "a", "b", move=1)
        until("the copy is at the gate", lambda: bucket.gate.calls["PUT"])
        bucket.direct.put_object(**bucket.at("a"), Body=b"new")
    assert move.result() and bucket.stored() == {"a": b"new", "b": b"old"}


def test_only_a_move_needs_no_room_in_the_quota(world):
    bucket = Bucket(world)
    assert bucket.ask("HEAD", "0", check=1).header("weir-room") is None
    bucket.ask("HEAD", "0", check=2**64 - 1, status=507)
    old = bucket.put("0", bytes(600))
    bucket.site.weir("quota", "set", bucket.uri, "--bytes", "1000")
    until("the usage is known", lambda: [bucket.ask("HEAD", n, check=0).header("weir-room") for n in range(7)] == ["1000"] + ["400"] * 6)
    assert "quota" in bucket.ask("HEAD", "0", check=1001, status=403).header("hdr-error")
    bucket.append("0", old, 600, bytes(401), status=403)
    for n in range(1, 7):
        bucket.copy("0", n, copy="rename", status=403)
    for n in range(6):
        bucket.copy(n, n + 1, move=1)
    assert list(bucket.stored()) == ["6"]


def test_each_request_needs_its_permissions(world):
    bucket = Bucket(world)
    old = bucket.put("a")
    bucket.site.add("writer", "--read", bucket.uri, "--write", bucket.uri)
    for action, check in [("s3:PutObject", 403), ("s3:GetObject", 200), ("s3:DeleteObject", 200)]:
        bucket.deny(action)
        for n in range(3):
            bucket.ask("HEAD", n, check=1, user="writer", status=check)
            bucket.copy("a", n, move=1, user="writer", status=403)
        bucket.append("a", old, 1, user="writer", status=200 if "Delete" in action else 403)
    assert bucket.stored() == {"a": b"x+"}


def test_malformed_requests_change_nothing(world):
    bucket = Bucket(world)
    old = bucket.put("a")
    for more in ({"log": "x" * 41}, {"creator": "x" * 129}, {"append": 1}, {"append": "-1", "if_match": etag(old)}):
        bucket.put("a", b"new", status=400, **more)
    bucket.ask("HEAD", "a", check="much", status=400)
    bucket.copy("a", "a", move=1, status=400)
    bucket.copy("a", "b", bucket.site.bucket(), move=1, status=400)
    assert bucket.stored() == {"a": b"x"}


@pytest.mark.parametrize("hangs", [False, True])
def test_write_back_takes_conditional_changes_while_the_origin_is_down(world, hangs):
    bucket, is_over = Bucket(world, "write-back"), threading.Event()
    old = {key: bucket.put(key) for key in ("log", "from", "gone", "kept")}
    bucket.flush()
    uncached = [bucket.direct.put_object(**bucket.at(key), Body=b"hers")["ETag"] for key in ("uncached", "taken")][0]

    def fail(passage):
        is_over.wait(120 * hangs)
        passage.close_connection = True

    with pytest.MonkeyPatch.context() as patch:
        for method in ("GET", "HEAD"):
            patch.setattr(Passage, f"do_{method}", fail)
        with ThreadPoolExecutor(24) as pool:
            assert set(pool.map(lambda n: bucket.ask("HEAD", n, status=502).header("weir-origin"), range(24))) == {"down"}
        bucket.ask("HEAD", "new", check=1)
        bucket.put("dir/", b"", if_none_match="*")
        bucket.put("kept", if_none_match="*", status=412)
        bucket.append("log", old["log"], 1)
        bucket.copy("kept", "link", if_none_match="*")
        bucket.copy("from", "to", if_none_match="*", move=1)
        bucket.ask("DELETE", "gone", if_match=etag(old["gone"]))
        bucket.put("uncached", keep="metadata", if_match=uncached)
        bucket.put("taken", if_none_match="*", creator="me")
        # Only a pending change needs no confirmation.
        for key, status in [("kept", 502), ("to", 200), ("from", 404)]:
            bucket.ask("HEAD", key, status=status)
    is_over.set()
    until("the conflict shows", lambda: "another writer" in bucket.site.run("flush", bucket.uri).stderr)
    bucket.site.weir("flush", f"{bucket.uri}/taken", "--discard", "--force")
    assert bucket.stored() == {"dir/": b"", "log": b"x+", "taken": b"hers"} | dict.fromkeys(["kept", "link", "to", "uncached"], b"x")


@pytest.mark.parametrize("kind", ["plain", "remote"])
def test_a_cache_node_hands_over_the_listed_version_by_itself(world, kind):
    bucket, body = Bucket(world, kind), bytes(MIB)
    old = bucket.put("a", body, log="id")
    # The tag of a remote object is the XXH3 of its ETag.
    listed = f"{MIB} {old.header('weir-modified') if kind == 'plain' else 8947586969851236736}"
    assert bucket.hand_over("a", pin=listed).body == body
    # The owner would name this version.
    bucket.put("a", b"n" * MIB)
    again = bucket.hand_over("a", pin=listed)
    assert version(again) == version(old) and again.body == body
    bucket.site.add(kind, "--read", f"{bucket.uri}/other/")
    assert bucket.hand_over("a", pin=listed, user=kind).status == 403
    assert bucket.hand_over("a", pin=f"{MIB} 1").body == bucket.hand_over("a", pin=listed).body == b"n" * MIB


def test_each_node_tells_a_reader_that_a_directory_was_replaced(world):
    bucket = Bucket(world)
    bucket.site.add("lister", "--read", bucket.uri)
    bucket.site.add("stranger", "--read", f"{bucket.uri}/other/")

    def check(key, time_ns, status, user="lister", **more):
        return [bucket.ask("HEAD", key, check=0, user=user, status=status, **{"dir-time": time_ns}, **more) for _ in range(5)][0]

    def rename(source, destination, **more):
        order = json.dumps({"action": "rename-prefix", "value": {"from": source, "to": destination, "id": "0" * 16}}).encode()
        return once(bucket.site.nodes[0].port, "POST", f"/v1/buckets/{bucket.name}", order, bucket.fields(**more)).status

    first = check("made/", 2**64 - 1, 200)
    held, since = first.header("weir-dir-time"), first.header("weir-opened")
    bucket.put("made/", b"", creator="mkdir-1", if_none_match="*")
    check("made/", held, 410)
    check("made/", held, 403, user="stranger")
    bucket.ask("HEAD", "made/", check=0, user="lister", status=403)
    report, version = {"dir-removed": 1}, int(first.header("weir-dir-map"))
    check("gone/", held, 403, **report)
    stamps = [(held, version), (held, version - 1), (1, version)]
    assert [check("gone/", time_ns, 200, **{"dir-map": map}).header("weir-dir-gap") for time_ns, map in stamps] == [None, "1", "1"]
    bucket.ask("HEAD", "gone/", check=0, status=200, **report)
    later = check("gone/", held, 410).header("weir-dir-time")
    assert check("made/", later, 200, **{"dir-map": version - 1}).header("weir-dir-gap") is None
    bucket.put("run/a", b"old")
    until("the rename ends", lambda: rename("run/", "old/", opened=since) == 200)
    # The other nodes answer 423, which mounts retry, until they have applied the end of the rename.
    for node in filter(None, [*bucket.site.nodes, bucket.site.cache]):
        until("the lock ends", lambda node=node: once(node.port, "HEAD", bucket.target("run/a"), None, bucket.fields()).status != 423)
    bucket.put("run/sub/a", b"new")
    for key in "run/", "old/":
        check(key, held, 410, opened=since)
    for _, move in itertools.product(range(5), [{}, {"move": 1}]):
        bucket.copy("run/sub/a", "out", opened=since, status=410, **move)
        bucket.copy("old/a", "run/sub/a", opened=since, status=410, **move)
    assert rename("run/sub/", "out/", opened=since) == rename("old/", "run/in/", opened=since) == 410
    assert bucket.stored() == {"made/": b"", "old/a": b"old", "run/sub/a": b"new"}


def test_a_directory_is_locked_while_it_is_renamed(world):
    bucket = Bucket(world, "remote")
    for key in ("a/f", "ab"):
        bucket.put(key, log="id")
    order = json.dumps({"action": "rename-prefix", "value": {"from": "a/", "to": "b/", "id": "0123456789abcdef"}}).encode()

    def rename():
        return once(bucket.site.nodes[0].port, "POST", f"/v1/buckets/{bucket.name}?provider=aws", order, bucket.fields()).status

    for _ in range(5):
        bucket.ask("GET", "a/f")
    with bucket.gate.closed():
        assert rename() == 202
        for method, key in itertools.product(["GET", "HEAD", "PUT", "DELETE"], ["a", "a/f", "b", "b/new"]):
            bucket.ask(method, key, b"" if method == "PUT" else None, status=423)
        bucket.copy("ab", "b/g", status=423)
        assert bucket.ask("GET", "ab").body == bucket.s3.get_object(**bucket.at("a/f"))["Body"].read()
    until("the rename ends", lambda: rename() == 200)
    assert bucket.ask("HEAD", "b/f").header("weir-log") == "id"
