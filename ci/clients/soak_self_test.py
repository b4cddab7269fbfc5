"""Shows that the checks of the soak test can fail, by damaging a real cluster in the way that each one looks for."""

import contextlib
import mmap
import os
import pathlib
import time
from collections.abc import Iterator

import pytest
from harness.data import MIB
from harness.losses import until
from harness.mount import needs_fuse
from harness.wire import once
from soak_monitor import Monitor, keeps_growing
from soak_report import Report, Violation
from soak_site import TTL_SECONDS, SoakSite, soak_site
from soak_workloads import DirectWriter, Jobs, MountEpochs, PackageCheckpoints, PackageEpochs
from weir._native import Upload

pytestmark = [pytest.mark.root, needs_fuse]


@pytest.fixture(scope="module")
def soak(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SoakSite]:
    with soak_site(tmp_path_factory.mktemp("self-test"), 1, ((1, 1000, 1000),)) as site:
        yield site


@pytest.fixture(autouse=True)
def without_output() -> Iterator[None]:
    """In the log of a night, the expected findings would look like real ones."""
    with contextlib.redirect_stdout(None):
        yield


def flip_last_bit(soak: SoakSite, key: str) -> None:
    body = soak.read_origin(key)
    assert body
    soak.write_origin(key, body[:-1] + bytes([body[-1] ^ 1]))


def test_a_wrong_bit_and_a_wrong_listing(soak: SoakSite) -> None:
    flip_last_bit(soak, *soak.dataset)
    for workload in PackageEpochs(soak), MountEpochs(soak), Jobs(soak):
        with pytest.raises(Violation, match="differs at byte 999"):
            workload.step()
    soak.write_origin("data/00/extra", b"x")
    with pytest.raises(Violation, match="extra keys .'data/00/extra"):
        PackageEpochs(soak).step()


@pytest.mark.parametrize(("file", "message"), [(0, "weights at the origin differs"), (1, "is missing"), (2, "lacks .'[^']*done")])
def test_a_checkpoint_that_is_damaged_at_the_origin(soak: SoakSite, file: int, message: str) -> None:
    saver = PackageCheckpoints(soak)
    saver.step()
    soak.endpoint.weir("flush", f"s3://remote/{saver.prefix}")
    key = saver.keys(0)[file]
    if file == 0:
        flip_last_bit(soak, key)
    else:
        once(soak.at.origin.port, "DELETE", f"/remote/{key}")
    with pytest.raises(Violation, match=message):
        saver.finish()


def test_a_stale_and_an_older_version(soak: SoakSite) -> None:
    soak.endpoint.weir("cache", "set", "s3://remote/live/0", "--immutable")
    soak.endpoint.weir("cache", "set", "s3://remote/live/1", "--max-age", 0)
    writer = DirectWriter(soak)
    writer.read("live/0")
    writer.write("live/0")
    time.sleep(TTL_SECONDS)
    with pytest.raises(Violation, match="is stale"):
        writer.read("live/0")
    soak.write_origin("live/1", writer.body("live/1", 1))
    writer.read("live/1")
    soak.write_origin("live/1", writer.body("live/1", 0))
    with pytest.raises(Violation, match="went back"):
        writer.read("live/1")


def test_only_an_empty_upload_from_an_event_may_remain(soak: SoakSite) -> None:
    def start(name: str) -> Upload:
        return soak.client.upload(f"s3://remote/checkpoints/package/{name}")

    kept = [start("before")]
    time.sleep(3)
    with soak.report.event("restart"):
        start("retried")
        kept.append(start("with a part"))
        kept[1].write(b"x")
    Monitor(soak).abort_retried_uploads()
    left = soak.endpoint.s3().list_multipart_uploads(Bucket="remote")["Uploads"]
    assert [os.path.basename(upload["Key"]) for upload in left] == ["before", "with a part"]
    for upload in kept:
        upload.abort()


def test_leaks_and_a_crash(soak: SoakSite) -> None:
    monitor, host = Monitor(soak), soak.hosts[2]
    with contextlib.ExitStack() as leaks:
        for quarter in range(4):
            leaks.enter_context(mmap.mmap(-1, 32 * MIB, flags=mmap.MAP_PRIVATE | mmap.MAP_POPULATE))
            for number in range(20):
                leaks.enter_context(open(os.devnull))
                pathlib.Path(host.disk.path, f"weir/%wk/leak-{quarter}-{number}").write_bytes(b"x")
            monitor.sample()
    monitor.check_growth()
    with pytest.raises(Violation, match="stray files"):
        monitor.check_empty(0)
    host.process.kill()
    until("the host restarts", lambda: host.restarts)
    monitor.check_crashes()
    for expected in "python, memory", "python, descriptors", f"{host.address}, stray files", f"{host.address} has crashed":
        assert expected in "\n".join(soak.report.findings)


@pytest.mark.parametrize(("samples", "grows"), [([0, 10, 20, 30], True), ([0, 0, 0, 30], True), ([0, 90, 95, 99], False),
                                                ([0, 0, 30, 30], False), ([0] * 11 + [500], False)])
def test_only_lasting_growth_is_a_leak(samples: list[int], grows: bool) -> None:
    assert keeps_growing(samples, 16) == grows


def test_a_workload_that_stops() -> None:
    report = Report()
    report.count("reads")
    report.check_progress(["reads"])
    report.check_progress(["reads"])
    assert report.findings == ["no progress of 'reads': still 1"]


def test_an_event_excuses_only_failed_calls_that_overlap_it() -> None:
    report = Report()
    with report.event("restart"):
        for error in OSError("during"), Violation("wrong"):
            with report.checking("job", ["restart"]):
                raise error
    with report.checking("job", ["restart"]):
        raise OSError("after")
    assert report.findings == ["job: Violation: wrong", "job: OSError: after"]
