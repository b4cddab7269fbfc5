"""Programs resume and rotate checkpoints by mtime, so every mount of a remote bucket must show the order of writing."""

import itertools
import time

import pytest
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
        check_times(bucket, spans, mount)


@pytest.mark.parametrize("bucket", ["write-back"], indirect=True)
def test_a_late_upload_does_not_overtake_a_pending_checkpoint(bucket):
    with bucket.site.mount(bucket.uri, "--write") as mount:
        with bucket.gate.closed():
            spans = {"old": save(mount, "old")}
            bucket.put("barrier", DENIED)
            spans["new"] = save(mount, "new")
            later = int(time.time()) + 1
            until("the next second", lambda: time.time() > later)
        at = bucket.at("old/weights")
        until("S3 shows the time of the upload", lambda: bucket.s3.head_object(**at)["LastModified"].timestamp() >= later)
        check_times(bucket, spans, mount)
        assert "Contents" not in bucket.direct.list_objects_v2(Bucket=bucket.name, Prefix="new/")
        bucket.put("barrier")
        until("the last upload", lambda: ("PUT", f"{bucket.name}/new/weights") in bucket.gate.changes, 60)
        bucket.flush()
        check_times(bucket, spans, mount)
