"""A writable mount under write-back while its origin hangs."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.gate import Passage
from harness.losses import until
from harness.mount import needs_fuse
from test_mount_protocol import Bucket, world  # noqa: F401

pytestmark = needs_fuse


def save(job):
    for step in "12":
        (job / "tmp").write_text(step)
        os.rename(job / "tmp", job / step)
    with open(job / "state", "r+b") as file:
        file.write(b"new")
    assert job.is_dir()


def test_a_job_saves_during_a_hang_and_a_slow_origin_is_listed_again(world):  # noqa: F811
    bucket, is_over = Bucket(world, "write-back"), threading.Event()

    def hang(passage):
        is_over.wait()
        passage.close_connection = True

    with bucket.site.mount(bucket.uri, "--write") as mount:
        (mount / "job").mkdir()
        (mount / "job/state").write_bytes(b"old")
        assert os.listdir(mount.dir) == ["job"]
        with pytest.MonkeyPatch.context() as patch:
            for method in ("GET", "HEAD"):
                patch.setattr(Passage, f"do_{method}", hang)
            with ThreadPoolExecutor(1) as job:
                try:
                    job.submit(save, mount / "job").result(timeout=180)
                finally:
                    bucket.gate.delay = 1.5
                    is_over.set()
        bucket.direct.put_object(**bucket.at("later/a"), Body=b"")
        until("the slow listing counts", (mount / "later").is_dir, 90)
    bucket.gate.delay = 0
    bucket.flush()
    assert bucket.stored() == {"job/": b"", "job/1": b"1", "job/2": b"2", "job/state": b"new", "later/a": b""}
