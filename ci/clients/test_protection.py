"""Protected buckets while targets are killed and erased. The long forms have the marker `big`."""

import functools
import io
import json
import os
import random
import shutil
import signal
import tarfile
import threading
import time

import pytest
from harness.data import MIB, content
from harness.losses import Losses, until
from harness.readers import Read, together
from harness.wire import metric, once

big = pytest.mark.big
pytestmark = pytest.mark.timeout(3600)


def shard(seed):
    """A tar that is large enough for slices."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for number in range(3):
            info = tarfile.TarInfo(f"m{number}")
            info.size = 400_000
            tar.addfile(info, io.BytesIO(content(seed, info.size, number * MIB)))
    return out.getvalue()


def members(data):
    with tarfile.open(fileobj=io.BytesIO(data)) as tar:
        return [tar.extractfile(member).read() for member in tar]


def test_every_way_to_an_object_works_when_only_its_slices_are_left(scratch):
    """The new owner has a stub, which is a file of zeros. Each way gets an object of its own, so it meets the stub."""
    data = shard(1)
    with Losses(scratch("ways"), "3+2") as cluster:
        must = cluster.must

        def get(name, query="", headers=()):
            return must("GET", f"/v1/objects/b/{name}{query}", headers=headers).body

        def part_copy(name):
            upload = must("POST", "/s3/b/parts?uploads").body.split(b"UploadId>")[1][:-2].decode()
            source = [("x-amz-copy-source", f"/b/{name}")]
            etag = must("PUT", f"/s3/b/parts?partNumber=1&uploadId={upload}", b"", source).body.split(b"ETag>")[1][:-2]
            parts = b"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>%s</ETag></Part>" % etag
            must("POST", f"/s3/b/parts?uploadId={upload}", parts + b"</CompleteMultipartUpload>")
            return get("parts") == data

        def batch(name, **more):
            return members(must("GET", "/v1/ml/moss/b", {"in": [{"objname": name, **more}], "strm": True}).body)

        def append(name):
            handle = must("PUT", f"/v1/objects/b/{name}?append_type=append", b"more").header("ais-append-handle")
            must("PUT", f"/v1/objects/b/{name}?append_type=flush&append_handle={handle}", b"")
            return get(name) == data + b"more"

        def rename(name):
            must("POST", f"/v1/objects/b/{name}", {"action": "rename-obj", "name": "renamed"})
            return get("renamed") == data and cluster.ask("HEAD", f"/s3/b/{name}").status == 404

        ways = {
            "get": lambda name: get(name) == data,
            "s3": lambda name: must("GET", f"/s3/b/{name}").body == data,
            "range": lambda name: get(name, headers=[("Range", "bytes=131000-700000")]) == data[131000:700001],
            "head": lambda name: must("HEAD", f"/s3/b/{name}").header("content-length") == str(len(data)),
            "member": lambda name: get(name, "?archpath=m1") == members(data)[1],
            "pattern": lambda name: members(get(name, "?archregx=m2&archmode=prefix")) == members(data)[2:],
            "batch": lambda name: batch(name) == [data],
            "batch of a member": lambda name: batch(name, archpath="m2") == members(data)[2:],
            "copy": lambda name: must("PUT", "/s3/b/copy", b"", [("x-amz-copy-source", f"/b/{name}")])
            and get("copy") == data,
            "copy onto itself": lambda name: must(
                "PUT", f"/s3/b/{name}", b"", [("x-amz-copy-source", f"/b/{name}"), ("x-amz-metadata-directive", "REPLACE")]
            ) and get(name) == data,
            "part copy": part_copy,
            "metadata": lambda name: must("PATCH", f"/v1/objects/b/{name}", {"value": {"a": "b"}}) and get(name) == data,
            "append": append,
            "add a member": lambda name: must("PUT", f"/v1/objects/b/{name}?archpath=m3", b"x", [("Ais-Pine", "1")])
            and members(get(name)) == [*members(data), b"x"],
            "rename": rename,
            "overwrite": lambda name: must("PUT", f"/s3/b/{name}", shard(2)) and get(name) == shard(2),
            "delete": lambda name: must("DELETE", f"/s3/b/{name}") and cluster.ask("GET", f"/s3/b/{name}").status == 404,
        }
        lost = cluster.targets[:2]
        candidates = (f"{number}.tar" for number in range(10_000))
        names = {way: next(name for name in candidates if cluster.owner(name) is lost[0]) for way in ways}
        for name in names.values():
            must("PUT", f"/s3/b/{name}", data)
        cluster.erase(lost)
        assert [way for way, works in ways.items() if not works(names[way])] == []


def rot(path, offset):
    """Flips a bit on the disk. The page cache must lose the file, because verified pages are not checked again."""
    with open(path, "r+b", buffering=0) as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 1]), offset)
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def test_reads_take_only_the_bytes_that_they_need_from_other_targets(scratch):
    size = 40 * MIB + 5
    data = content(1, size)
    with Losses(scratch("ranges"), "3+2", targets=6) as cluster:
        cluster.must("PUT", "/s3/b/o", data)
        owner = cluster.owner("o")
        others = [target for target in cluster.targets if target is not owner]

        def sent():
            return sum(metric(target.port, "weir_sent_bytes_total") for target in others)

        path = owner.mountpaths[0] / "@ais/b/%ob/o"
        rot(path, 5 * MIB)
        rot(path, size - 1)
        before = sent()
        Read(owner.port, "/s3/b/o", 1, size)
        assert path.read_bytes() == data
        assert 0 < sent() - before <= MIB

        def is_joined():
            return any(used >= size for _, used in cluster.files().values())

        cluster.erase([owner])
        for first, last in [(0, size - 1), (0, 0), (131_071, 131_072), (MIB + 1, 3 * MIB), (size - 7, size - 1)]:
            assert cluster.must("GET", "/s3/b/o", headers=[("Range", f"bytes={first}-{last}")]).body == data[first : last + 1]
        assert not is_joined()

        # A data slice breaks off, far behind the bytes that the sockets hold.
        slices = (file for file in cluster.files() if "weir-slices" in str(file))
        rot(next(file for file in slices if file.read_bytes().startswith(data[:100])), 12 * MIB)
        Read(cluster.gateway, "/s3/b/o", 1, size)
        assert is_joined()


def test_missing_files_come_back_from_slices(scratch):
    data = {name: content(1, 40 * MIB if name == "sidecar" else MIB) for name in ("read", "owner", "stub", "slice", "sidecar")}
    with Losses(scratch("missing"), "3+2") as cluster:
        def at_owner(name, below="%ob"):
            return cluster.owner(name).mountpaths[0] / "@ais/b" / below

        for name, body in data.items():
            cluster.must("PUT", f"/s3/b/{name}", body)
        until("all files are written", lambda: len(cluster.files()) == len(data) * (3 + 5))
        whole = set(cluster.files())
        (at_owner("read") / "read").unlink()
        assert cluster.must("GET", "/s3/b/read").body == data["read"]
        until("the owner has joined the slices", lambda: (at_owner("read") / "read").read_bytes() == data["read"])
        cluster.settled()

        (at_owner("owner") / "owner").unlink()
        next(file for file in whole if file.name == "stub" and file.parent != at_owner("stub")).unlink()
        next(file for file in whole if "weir-slices" in str(file) and "%ob/slice" in str(file)).unlink()
        next(at_owner("sidecar", "%ck").iterdir()).unlink()
        cluster.weir("scrub", "ais://b")
        until("all files are back", lambda: set(cluster.files()) == whole)
        for name, body in data.items():
            assert (at_owner(name) / name).read_bytes() == body == cluster.must("GET", f"/s3/b/{name}").body, name


def make_older(path, days):
    """Moves the times in a file's record back. They are the only numbers in it that are close to the present."""
    record, crc = bytearray(os.getxattr(path, "user.weir")), 0xFFFFFFFF
    for at in range(8, len(record) - 7, 4):
        value = int.from_bytes(record[at : at + 8], "little")
        if abs(value - time.time_ns()) < 600 * 10**9:
            record[at : at + 8] = (value - days * 86_400 * 10**9).to_bytes(8, "little")
    for byte in record[8:]:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    record[4:8] = (crc ^ 0xFFFFFFFF).to_bytes(4, "little")
    os.setxattr(path, "user.weir", record)


def test_cleanup_ends_uploads_that_rested_for_a_week(scratch):
    # The days since each upload began, and since it got its part.
    ages = {"abandoned": (9, 8), "paused": (9, 6), "young": (6, 6)}
    with Losses(scratch("rested"), "2 copies", targets=2) as cluster:
        for name, (begun, used) in ages.items():
            upload = cluster.must("POST", f"/s3/b/{name}?uploads").body.split(b"UploadId>")[1][:-2].decode()
            cluster.must("PUT", f"/s3/b/{name}?partNumber=1&uploadId={upload}", b"part")
            files = cluster.owner(name).mountpaths[0] / "@ais/b/%mu" / upload
            make_older(files / "upload", begun)
            make_older(files / "00001", used)
        cluster.weir("job", "start", "cleanup", "--wait")
        listed = cluster.must("GET", "/s3/b?uploads").body.decode()
        assert [name for name in ages if f"<Key>{name}</Key>" in listed] == ["paused", "young"]


def test_a_change_that_waits_for_a_target_is_not_read_from_its_second_disk(scratch):
    """The first disk leaves meanwhile, so the owner undoes the change and begins it again."""
    with Losses(scratch("second"), "2 copies", targets=2, mountpaths=2) as cluster:
        cluster.create("m", {"ec": {"enabled": True, **cluster.ec}, "mirror": {"enabled": True, "copies": 2}})
        cluster.must("PUT", "/s3/m/o", b"old")
        owner = cluster.owner("o", "m")
        (other,) = (target for target in cluster.targets if target is not owner)
        location = cluster.must("HEAD", "/v1/objects/m/o").header("ais-location")
        first, second = sorted(owner.mountpaths, key=lambda disk: f"{disk}]" not in location)
        seen, is_written = [], threading.Event()

        def write():
            cluster.must("PUT", "/s3/m/o", b"new")
            is_written.set()

        def read():
            while not is_written.is_set():
                seen.append(once(owner.port, "GET", "/s3/m/o").body)

        def take_the_disk():
            until("the second disk has the change", lambda: (second / "@ais/m/%ob/o").read_bytes() == b"new", 20)
            once(owner.port, "DELETE", "/v1/daemon/mountpaths", json.dumps({"action": "detach-mp", "value": str(first)}).encode())

        other.process.send_signal(signal.SIGSTOP)
        together([write, read, take_the_disk])
        assert seen == sorted(seen, reverse=True), "a read shows the old content after the new one"


def lose_after_each_put(base, scheme, seed, rounds, at_once):
    dice, before = random.Random(seed), None
    with Losses(base, scheme, tmpfs_mib=512, buffers=32) as cluster:
        for number in range(rounds):
            name, data = f"/s3/b/{number}", content(seed, int(1024 * 2 ** dice.uniform(0, 16)), number * MIB)
            owner = cluster.owner(number)
            lost = dice.sample(cluster.targets, at_once) if at_once else [owner]
            cluster.must("PUT", name, data)
            ids = cluster.erase(lost)
            assert cluster.must("GET", name).body == data, (scheme, seed, number)
            cluster.give_up(ids)
            if before:
                # The sync of the last round has protected this object again.
                assert cluster.must("GET", before[0]).body == before[1], (scheme, seed, number)
                cluster.must("DELETE", before[0])
            cluster.bring_back(lost)
            before = name, data


def lose_in_clusters(scratch, scheme, clusters, rounds, at_once):
    """Most of a round is waiting for the cluster to notice the loss, so several clusters run at once."""
    if os.geteuid() != 0:
        pytest.skip("mounting tmpfs needs root")
    bases = [scratch(f"losses{seed}-") for seed in range(clusters)]
    together([functools.partial(lose_after_each_put, base, scheme, seed, rounds, at_once) for seed, base in enumerate(bases)])


@big
@pytest.mark.parametrize("scheme", ["2 copies", "2+1", "4+2"])
def test_the_owner_is_erased_after_each_of_1000_puts(scratch, scheme):
    lose_in_clusters(scratch, scheme, 8, 42, 0)


@big
@pytest.mark.parametrize("scheme", ["3 copies", "4+2"])
def test_any_two_targets_are_erased_200_times(scratch, scheme):
    lose_in_clusters(scratch, scheme, 4, 25, 2)


@big
@pytest.mark.parametrize(("scheme", "objects"), [("2 copies", 10_000), ("4+2", 1000)])
@pytest.mark.parametrize("restart", [False, True], ids=["running", "restarted"])
def test_nothing_old_returns_with_a_target(scratch, scheme, objects, restart):
    """A target misses a change of every object and returns. Then other targets are lost."""
    def data(number, version):
        return content(version, 300_000 if number % 10 < 2 else 100, number)

    def each(call):
        def some(first):
            with cluster.wire() as wire:
                for number in range(first, objects, 8):
                    call(number, f"/s3/b/{number}", wire)
        together([lambda first=first: some(first) for first in range(8)])

    def change(number, name, wire):
        cluster.must(*(("PUT", name, data(number, 2)) if number % 2 else ("DELETE", name)), wire=wire)

    def check(number, name, wire):
        answer = cluster.ask("GET", name, wire=wire)
        assert answer.body == data(number, 2) if number % 2 else answer.status == 404, (number, answer)

    with Losses(scratch("old"), scheme) as cluster:
        each(lambda number, name, wire: cluster.must("PUT", name, data(number, 1), wire=wire))
        away, *others = cluster.targets
        away.kill9()
        if restart:
            # The owners lose all that they have in memory, so the order of versions must come from the disks.
            for node in (*cluster.gateways, *others):
                node.kill9()
                node.launch()
        each(change)
        cluster.bring_back([away])
        cluster.erase(others[: cluster.ec["parity_slices"]])
        each(check)


@pytest.mark.parametrize("is_running", [pytest.param(False, marks=big), True], ids=["stopped", "running"])
def test_an_empty_disk_is_filled_without_a_command(scratch, is_running):
    with Losses(scratch("disk"), "4+2", mountpaths=2) as cluster:
        for number in range(100):
            cluster.must("PUT", f"/s3/b/{number}", content(1, 300_000 if number % 2 else 100, number))
        target, whole = cluster.targets[0], 50 * 3 + 50 * (3 + 6)
        until("all files are written", lambda: len(cluster.files()) == whole)
        if not is_running:
            target.stop()
        # The rebuild begins as soon as the identity file is gone, so count the files before that.
        own = target.mountpaths[0] / ".weir"
        for entry in set(target.mountpaths[0].iterdir()) - {own}:
            shutil.rmtree(entry)
        assert len(cluster.files()) < whole
        shutil.rmtree(own)
        if not is_running:
            target.start()
        until("every object has its whole scheme", lambda: len(cluster.files()) == whole)
        cluster.settled()
        cluster.erase(cluster.targets[1:3])
        for number in range(100):
            assert cluster.must("GET", f"/s3/b/{number}").body == content(1, 300_000 if number % 2 else 100, number)


@big
def test_two_disks_that_return_lose_nothing(scratch):
    """Both replicas of some objects are out of service at once. These must not count as deleted."""
    with Losses(scratch("disks"), "2 copies", mountpaths=2) as cluster:
        for number in range(100):
            cluster.must("PUT", f"/s3/b/{number}", content(1, 100, number))
        out = cluster.targets[:2]
        for target in out:
            target.stop()
            target.mountpaths[0].rename(target.base / "away")
        for target in out:
            target.launch()
        cluster.wait()
        until("the sync waits", lambda: b"only replicas" in cluster.weir("show", "job", "--json"), 30)
        assert {once(cluster.gateway, "GET", f"/s3/b/{number}").status for number in range(100)} == {200, 503}
        ids = cluster.ids()
        for target in out:
            (target.base / "away").rename(target.mountpaths[0])
            cluster.weir("mountpath", "enable", "--node", ids[target.port], target.mountpaths[0])
        cluster.settled()
        for number in range(100):
            assert cluster.must("GET", f"/s3/b/{number}").body == content(1, 100, number)


def test_earlier_versions_are_kept_off_the_disks_while_a_bucket_is_protected(scratch):
    with Losses(scratch("format"), "2 copies", targets=2) as cluster:
        def formats():
            return {(t.mountpaths[0] / ".weir/identity").read_text().splitlines()[1] for t in cluster.targets}

        until("the disks have format 2", lambda: formats() == {"format = 2"})
        cluster.targets[0].stop()
        cluster.bring_back(cluster.targets[:1])
        cluster.must("DELETE", "/s3/b")
        until("the disks have format 1", lambda: formats() == {"format = 1"})


@big
def test_a_rack_is_lost(scratch):
    with Losses(scratch("rack"), "4+2", targets=9, racks=3) as cluster:
        sizes = [300_000 if number % 2 else 100 for number in range(500)]
        for number, size in enumerate(sizes):
            cluster.must("PUT", f"/s3/b/{number}", content(1, size, number))
        cluster.erase(cluster.targets[::3])
        for number, size in enumerate(sizes):
            assert cluster.must("GET", f"/s3/b/{number}").body == content(1, size, number)
        listed = cluster.must("GET", "/v1/buckets/b?provider=ais", {"action": "list", "value": {}})
        assert len(json.loads(listed.body)["entries"]) == len(sizes)
