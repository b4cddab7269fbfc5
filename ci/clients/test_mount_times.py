"""Programs resume and rotate checkpoints by mtime, so every mount of a remote bucket must show the order of writing."""

import itertools
import json
import os
import time

import pytest
from harness.data import MIB
from harness.gate import DENIED
from harness.losses import until
from harness.mount import needs_fuse
from test_mount_protocol import Bucket, world  # noqa: F401

pytestmark = needs_fuse


@pytest.fixture
def bucket(request):
    return Bucket(request.getfixturevalue("world"), request.param)


def save(mount, step, rename=None):
    """Returns the span of the write, in nanoseconds."""
    (mount / step).mkdir()
    began = time.time_ns()
    (mount / step / "weights").write_bytes(b"x")
    if rename:
        (mount / step).rename(mount / rename)
    return range(began, time.time_ns())


def put(bucket, step):
    """The same by an S3 client."""
    began = time.time_ns()
    bucket.s3.put_object(**bucket.at(f"{step}/weights"), Body=b"x")
    return range(began, time.time_ns())


def next_second():
    later = int(time.time()) + 1
    until("the next second", lambda: time.time() > later)
    return later


def check_times(bucket, spans, old):
    with bucket.site.mount(bucket.uri) as reader, bucket.site.mount(bucket.uri, "--write") as writer:
        for mount, step, name in itertools.product([reader, writer, old], spans, ["", "weights"]):
            mtime = (mount / step / name).stat().st_mtime_ns
            assert mtime in spans[step] and mtime % 10**9, mount / step / name


@pytest.mark.parametrize("bucket", ["remote", "write-back"], indirect=True)
def test_checkpoints_have_the_exact_time_of_their_write(bucket):
    with bucket.site.mount(bucket.uri, "--write") as mount:
        spans = {"first": save(mount, "first"), "renamed": save(mount, "tmp", rename="renamed")}
        bucket.flush()
        if bucket.kind == "write-back":
            bucket.site.weir("evict", "-r", f"{bucket.uri}/")
        check_times(bucket, spans, mount)


@pytest.mark.parametrize("bucket", ["write-back"], indirect=True)
def test_a_late_upload_does_not_overtake_a_pending_checkpoint(bucket):
    with bucket.site.mount(bucket.uri, "--write") as mount:
        with bucket.gate.closed():
            spans = {"old-s3": put(bucket, "old-s3"), "old": save(mount, "old")}
            bucket.put("barrier", DENIED)
            spans |= {"new-s3": put(bucket, "new-s3"), "new": save(mount, "new")}
            later = next_second()
        at = bucket.at("old/weights")
        until("S3 shows the time of the upload", lambda: bucket.s3.head_object(**at)["LastModified"].timestamp() >= later)
        check_times(bucket, spans, mount)
        assert "Contents" not in bucket.direct.list_objects_v2(Bucket=bucket.name, Prefix="new/")
        bucket.put("barrier")
        until("the last upload", lambda: ("PUT", f"{bucket.name}/new/weights") in bucket.gate.changes, 60)
        bucket.flush()
        check_times(bucket, spans, mount)
        assert bucket.direct.head_object(**bucket.at("old-s3/weights"))["Metadata"] == {}


@pytest.mark.parametrize("bucket", ["remote"], indirect=True)
def test_writing_the_same_bytes_again_advances_the_time(bucket):
    with bucket.site.mount(bucket.uri, "--ttl=0") as reader, bucket.site.mount(bucket.uri, "--write") as writer:
        for _ in range(2):
            span = put(bucket, "last")
            assert all((mount / "last/weights").stat().st_mtime_ns in span for mount in (reader, writer))


@pytest.mark.parametrize("bucket", ["remote"], indirect=True)
@pytest.mark.parametrize("flag", ["--ttl=1h", "--ttl=0", "--write"])
def test_cached_metadata_fails_no_open_of_a_file_that_changed_at_the_origin(bucket, flag):
    bucket.site.weir("cache", "set", bucket.uri, "--metadata-ttl", "1h")
    bucket.direct.put_object(**bucket.at("file"), Body=b"old")
    with bucket.site.mount(bucket.uri, flag) as mount:
        path = mount / "file"
        assert path.stat().st_size == 3
        bucket.direct.put_object(**bucket.at("file"), Body=b"longer")
        assert path.stat().st_size == 6 or flag != "--ttl=1h"
        assert (path.read_bytes(), path.stat().st_size) == (b"longer", 6)


@pytest.mark.parametrize("bucket", ["write-back"], indirect=True)
def test_eviction_keeps_the_order_of_late_uploads(bucket):
    with bucket.site.mount(bucket.uri, "--write") as mount:
        with bucket.gate.closed():
            spans = {"old": save(mount, "old"), "new": save(mount, "new")}
            next_second()
        bucket.flush()
        bucket.site.weir("evict", "-r", f"{bucket.uri}/old/")
        check_times(bucket, spans, mount)
        with bucket.site.mount(bucket.uri, "--write") as writer:
            opened = os.open(writer / "old", os.O_DIRECTORY)
            mtime = os.fstat(opened).st_mtime_ns
            os.close(opened)
            assert mtime in spans["old"]
        assert (mount / "old/weights").read_bytes() == b"x"
        check_times(bucket, spans, mount)


@pytest.mark.parametrize("bucket", ["write-back"], indirect=True)
def test_only_the_written_object_has_the_stamp(bucket):
    s3, direct, at = bucket.s3, bucket.direct, bucket.at
    full = {"full": "v" * 1000}
    for key, metadata in [("kept", {"a": "b"}), ("replaced", {}), ("full", full)]:
        s3.put_object(**at(key), Body=b"x", Metadata=metadata)
        bucket.put(key, keep="metadata")
    upload = "&uploadId=" + bucket.ask("POST", "parts", b'{"action": "mpt-upload"}').body.decode()
    for number in (1, 2):
        bucket.put("parts", bytes(5 * MIB), query=f"{upload}&partNumber={number}")
    bucket.ask("POST", "parts", json.dumps({"action": "mpt-complete", "value": [{"part-number": n} for n in (1, 2)]}).encode(), upload)
    written = {key: bucket.ask("HEAD", key).header("weir-modified") for key in ("kept", "parts")}
    bucket.flush()
    later = next_second()
    s3.copy_object(**at("copy"), CopySource=at("kept"))
    direct.copy_object(**at("direct-copy"), CopySource=at("kept"))
    direct.put_object(**at("replaced"), Body=b"y", Metadata=direct.head_object(**at("replaced"))["Metadata"])
    direct.put_object(**at("malformed"), Body=b"x", Metadata={"weirwritten": "1-x"})
    bucket.flush()
    bucket.site.weir("evict", "-r", f"{bucket.uri}/")
    assert {key: bucket.ask("HEAD", key).header("weir-modified") for key in written} == written
    for key in ("copy", "direct-copy", "replaced", "malformed"):
        assert int(bucket.ask("HEAD", key).header("weir-modified")) >= later * 10**9, key
    assert s3.head_object(**at("kept"))["Metadata"] == {"a": "b"}
    assert direct.head_object(**at("full"))["Metadata"] == full
    assert direct.head_object(**at("copy"))["Metadata"] == {"a": "b"}
