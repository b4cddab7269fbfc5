"""With default settings, a read shows every change that the origin has acknowledged before, whoever made it.

The origin is MinIO, behind a gate that counts the reads of objects and can throttle or hold them.
"""

import contextlib
import io
import itertools
import os
import subprocess
import sys
import tarfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import weir
from botocore.exceptions import ClientError
from harness import data, runs
from harness.data import MIB
from harness.gate import Gate, Passage
from harness.losses import until
from harness.minio import direct, minio
from harness.mount import needs_fuse
from harness.mount_site import Site
from harness.wire import Wire

pytestmark = needs_fuse
NUMBERS = itertools.count()
# Longer than any wait after which a node does without its origin.
FAULT_SECONDS = 8
# For each line of its input, it prints the object with that key.
JOB = """
import boto3, sys
s3 = boto3.client("s3")
for line in sys.stdin:
    bucket, key = line.split()
    try:
        print(s3.get_object(Bucket=bucket, Key=key)["Body"].read().decode(), flush=True)
    except s3.exceptions.ClientError as error:
        print(error.response["Error"]["Code"], flush=True)
"""


class Reads(Passage):
    def read(self):
        gate, path = self.server, self.path.partition("?")[0]
        if "/" in path.strip("/"):
            gate.reads.append((self.command, path))
        if gate.fault == "throttles" and time.monotonic() < gate.fault_ends:
            text = b"<Error><Code>SlowDown</Code></Error>"
            return self.answer(503, [("content-length", len(text))], text if self.command == "GET" else b"")
        time.sleep(max(0, gate.fault_ends - time.monotonic()))
        return self.serve()

    do_GET = do_HEAD = read


@pytest.fixture(scope="module")
def world(scratch):
    with minio(scratch) as url, Gate(url) as gate:
        gate.RequestHandlerClass, gate.reads, gate.fault, gate.fault_ends = Reads, [], None, 0
        with Site(scratch("site"), origins=[gate.url]) as site:
            site.weir("cluster", "wait")
            site.add_cache_node()
            yield site, gate, direct(url)


class Bucket:
    def __init__(self, world):
        self.site, self.gate, self.direct = world
        self.name = f"exact{next(NUMBERS)}"
        self.uri, self.s3 = f"s3://{self.name}", self.site.s3()
        self.direct.create_bucket(Bucket=self.name)
        self.site.weir("ls", self.uri)
        self.client = weir.Client(credentials=self.site.credentials("root"))

    def at(self, key):
        return {"Bucket": self.name, "Key": key}

    def write(self, key, body):
        return self.direct.put_object(**self.at(key), Body=body)

    def get(self, key, s3=None, **terms):
        return (s3 or self.s3).get_object(**self.at(key), **terms)["Body"].read()

    def cached(self, key, body):
        written = self.write(key, body)
        assert self.get(key) == body
        until("the object is cached", lambda: key in self.site.weir("ls", self.uri, "--cached").split())
        return written

    def cost(self, call):
        """The methods of the origin's requests for objects during a call."""
        self.gate.reads.clear()
        call()
        return [method for method, path in self.gate.reads if path.startswith(f"/{self.name}/")]


@pytest.fixture
def bucket(world):
    return Bucket(world)


def tar_of(content):
    with tarfile.open(fileobj=(file := io.BytesIO()), mode="w") as tar:
        member = tarfile.TarInfo("member")
        member.size = len(content)
        tar.addfile(member, io.BytesIO(content))
    return file.getvalue()


@contextlib.contextmanager
def job(bucket, home):
    """Reads through a `weir run` of its own."""
    command, pipes = runs.command(sys.executable, "-c", JOB), {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, env=runs.variables(bucket.gate.url, home), **pipes) as process:

        def read(key):
            print(bucket.name, key, file=process.stdin, flush=True)
            return process.stdout.readline().strip().encode()

        yield read


@contextlib.contextmanager
def readers(bucket, scratch):
    """For each interface: how it reads a version, and how the writer packs the version into an object.

    Each has a key of its own, so that no reader refreshes the cached object of another. All versions have the same size.
    """
    site, client, local = bucket.site, bucket.client, bucket.site.bucket()
    hosts, uri = [site.s3(node=node) for node in range(3)], lambda key: f"{bucket.uri}/{key}"
    plain, middle = bytes, lambda version: bytes(MIB) + version + bytes(MIB)

    def copied(key):
        client.copy(uri(key), f"ais://{local}/{key}")
        return bytes(client.read(f"ais://{local}/{key}"))

    def polled(key, last={"ETag": '"none"'}):  # noqa: B006
        with contextlib.suppress(ClientError):
            answer = bucket.s3.get_object(**bucket.at(key), IfNoneMatch=last["ETag"])
            last.update(ETag=answer["ETag"], version=answer["Body"].read())
        return last["version"]

    with contextlib.ExitStack() as stack:
        for key in ("read-only", "writable", "beside-a-cache-node"):
            bucket.write(key, b"v000")
        mounts = {
            "read-only": stack.enter_context(site.mount(bucket.uri)),
            "writable": stack.enter_context(site.mount(bucket.uri, "--write")),
            "beside-a-cache-node": stack.enter_context(site.mount(bucket.uri, beside=site.cache)),
        }
        yield {
            **{f"host-{node}": (lambda key, s3=s3: bucket.get(key, s3), plain) for node, s3 in enumerate(hosts)},
            **{f"job-{number}": (stack.enter_context(job(bucket, scratch("home"))), plain) for number in range(2)},
            **{name: (lambda key, mount=mount: (mount / key).read_bytes(), plain) for name, mount in mounts.items()},
            "head": (lambda key: bucket.s3.head_object(**bucket.at(key))["Metadata"]["version"].encode(), lambda _: b"the same"),
            "range": (lambda key: bucket.get(key, Range=f"bytes={MIB}-{MIB + 3}"), middle),
            "poll": (polled, plain),
            "ais": (lambda key: site.must("GET", f"/v1/objects/{bucket.name}/{key}?provider=aws").body, plain),
            "batch": (lambda key: bytes(client.read_many([uri(key)])[0]), plain),
            "large": (lambda key: bytes(client.read(uri(key)))[MIB:-MIB], middle),
            "shard.tar": (lambda key: bytes(client.read(weir.Item(uri(key), member="member"))), tar_of),
            "copy": (copied, plain),
        }


def test_a_reader_gets_the_version_that_a_direct_writer_has_handed_over(bucket, scratch):
    """A node retries for longer than each fault lasts, so every read succeeds."""
    faults = [None, None, None, "throttles", None, "hangs", None]
    versions = [b"v%03d" % number for number in range(1, len(faults) + 1)]
    with readers(bucket, scratch) as all_, ThreadPoolExecutor(len(all_)) as pool:
        barrier = threading.Barrier(len(all_) + 1, timeout=180)

        def follow(key):
            seen = []
            for _ in versions:
                barrier.wait()
                # The later reads make each cache on the way keep the object.
                seen.append({attempt(all_[key][0], key) for _ in range(3)})
                barrier.wait()
            return seen

        following = {key: pool.submit(follow, key) for key in all_}
        for version, fault in zip(versions, faults, strict=True):
            for key, (_, pack) in all_.items():
                bucket.direct.put_object(**bucket.at(key), Body=pack(version), Metadata={"version": version.decode()})
            bucket.gate.fault, bucket.gate.fault_ends = fault, fault and time.monotonic() + FAULT_SECONDS or 0
            barrier.wait()
            barrier.wait()
        assert {key: seen.result() for key, seen in following.items()} == dict.fromkeys(all_, [{version} for version in versions])


def attempt(read, key):
    """A reader that fails must still reach the barrier."""
    try:
        return read(key)
    except Exception as error:
        return repr(error)


def test_a_deleted_object_or_bucket_is_gone_at_once(bucket):
    bucket.cached("gone", b"x")
    bucket.direct.delete_object(**bucket.at("gone"))
    with pytest.raises(bucket.s3.exceptions.NoSuchKey):
        bucket.get("gone")
    bucket.s3.head_bucket(Bucket=bucket.name)
    bucket.direct.delete_bucket(Bucket=bucket.name)
    with pytest.raises(ClientError, match="404"):
        bucket.s3.head_bucket(Bucket=bucket.name)


def test_a_warm_read_costs_one_head_and_none_if_its_directory_is_immutable(bucket):
    content, site = data.content("warm", 3 * MIB), bucket.site
    bucket.cached("data/small", b"x"), bucket.cached("data/large", content)
    with site.mount(bucket.uri) as mount, site.mount(bucket.uri, "--write") as writable:
        # The first open lists the directory.
        assert (mount / "data/small").read_bytes() == (writable / "data/small").read_bytes()

        def read(path):
            file = os.open(path, os.O_RDONLY)
            while os.read(file, MIB):
                pass
            os.close(file)

        calls = {
            "GET": lambda: bucket.get("data/large"),
            "HEAD": lambda: bucket.s3.head_object(**bucket.at("data/large")),
            "range": lambda: bucket.get("data/large", Range="bytes=5-9"),
            "batch": lambda: bucket.client.read_many([f"{bucket.uri}/data/small"]),
            "read-only mount": lambda: read(mount / "data/large"),
            "writable mount": lambda: read(writable / "data/large"),
        }
        assert {name: bucket.cost(call) for name, call in calls.items()} == dict.fromkeys(calls, ["HEAD"])
        site.weir("cache", "set", f"{bucket.uri}/data/", "--immutable")
        assert {name: bucket.cost(call) for name, call in calls.items()} == dict.fromkeys(calls, [])


def test_a_large_object_costs_one_head_although_its_batch_hands_it_to_a_get(bucket):
    bucket.cached("large", data.content("large", 2 * MIB))
    assert bucket.cost(lambda: bucket.client.read_many([f"{bucket.uri}/large"])) == ["HEAD"]


def test_the_download_of_a_missing_range_confirms_its_object(bucket):
    bucket.write("table", data.content("table", 9 * MIB))
    ranges = [f"bytes={start * MIB}-{start * MIB + 99}" for start in (7, 4, 2)]
    assert [bucket.cost(lambda span=span: bucket.get("table", Range=span)) for span in ranges] == [["GET"]] * 3


def test_readers_that_come_together_share_their_confirmations(bucket):
    bucket.cached("shared", b"x")
    request = f"GET /{bucket.name}/shared HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: Bearer {bucket.site.tokens['root']}\r\n\r\n"

    def read_together():
        bucket.gate.fault, bucket.gate.fault_ends = "hangs", time.monotonic() + 3
        for wire in wires:
            wire.send(request.encode())
        assert [wire.read().body for wire in wires] == [b"x"] * 32

    # On a busy host, the handshakes alone would outlast the origin's pause.
    with contextlib.ExitStack() as undo:
        for wire in (wires := [undo.enter_context(Wire(bucket.site.nodes[0].port)) for _ in range(32)]):
            wire.connect()
        costs = bucket.cost(read_together)
    assert set(costs) == {"HEAD"} and len(costs) < 16


def test_a_reader_that_names_its_version_needs_no_confirmation_and_gets_no_other(bucket):
    bucket.direct.put_bucket_versioning(Bucket=bucket.name, VersioningConfiguration={"Status": "Enabled"})
    content, client = data.content("named", 2 * MIB), bucket.client
    written, _ = bucket.cached("large", content), bucket.cached("small", b"x")
    items = [weir.Item(uri, version=client.stat(uri).version) for uri in (f"{bucket.uri}/small", f"{bucket.uri}/large")]
    with bucket.site.mount(bucket.uri) as mount, open(mount / "large", "rb", 0) as file, \
            bucket.site.mount(bucket.uri, "--immutable") as immutable:
        calls = {
            "If-Match": lambda: bucket.get("large", Range="bytes=5-9", IfMatch=written["ETag"]),
            "versionId": lambda: bucket.get("large", VersionId=written["VersionId"]),
            "pinned items": lambda: client.read_many(items),
            # A read at the end of the file would ask whether it has grown, unless it closely follows the open.
            "open file": lambda: os.pread(file.fileno(), len(content), 0),
            "immutable mount": (immutable / "large").read_bytes,
        }
        assert {name: bucket.cost(call) for name, call in calls.items()} == dict.fromkeys(calls, [])

    for number, read in enumerate([
        lambda new: bucket.get("large", Range="bytes=0-", IfMatch=new["ETag"]),
        lambda new: bucket.get("large", VersionId=new["VersionId"]),
    ]):
        newer = data.content(f"newer{number}", 2 * MIB)
        assert read(bucket.write("large", newer)) == newer
    with pytest.raises(weir.ChangedError):
        client.read_many(items)


@pytest.mark.parametrize("terms", [
    {"IfMatch": "ETAG"}, {"IfMatch": "*", "Range": "bytes=0-"}, {"IfMatch": 'ETAG, "x"', "Range": "bytes=0-"},
])
def test_other_conditions_name_no_version(bucket, terms):
    terms = terms | {"IfMatch": terms["IfMatch"].replace("ETAG", bucket.cached("key", b"old")["ETag"])}
    assert bucket.cost(lambda: bucket.get("key", **terms)) == ["HEAD"]


def test_an_unpinned_item_is_confirmed_although_a_pinned_one_precedes_it(bucket):
    uri = f"{bucket.uri}/key"
    bucket.cached("key", b"old")
    pinned = weir.Item(uri, end=3, version=bucket.client.stat(uri).version)
    bucket.write("key", b"new")
    assert bytes(bucket.client.try_read_many([pinned] * 100 + [weir.Item(uri, end=3)])[-1]) == b"new"
