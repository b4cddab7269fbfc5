"""Reading through `weir mount`: by requests, and by files that the node on the host hands over."""

import concurrent.futures
import errno
import json
import mmap
import os
import pathlib
import random
import shutil
import signal
import socket
import subprocess
import tarfile
import threading

import pytest
from harness import data, extents
from harness.data import MIB, SHORT
from harness.files import found
from harness.hub import Hub
from harness.losses import until
from harness.mount import Mount, error, needs_fuse, needs_passthrough
from harness.mount_site import Site
from harness.node import Node, binary
from harness.wire import once

pytestmark = needs_fuse
SIZES = {"empty": 0, "one": 1, "d/small": 100_000, "d/piece": MIB, "d/e/odd": 5 * MIB + 17}


@pytest.fixture(scope="module")
def site(scratch, origin):
    """As in the chart, the targets are no gateways."""
    with Site(scratch("site"), hosts=2, gateways=1, origins=[origin.url]) as made:
        made.add_cache_node()
        yield made


def put(site, bucket, name, seed, size):
    site.must("PUT", f"/s3/{bucket}/{name}", data.content(seed, size))


def filled(site, sizes=SIZES, *properties):
    bucket = site.bucket(*properties)
    for name, size in sizes.items():
        put(site, bucket, name, name, size)
    return bucket


def is_passed(mount, name):
    """Whether a file's bytes reach its reader without passing the mount's worker."""
    with open(mount / name, "rb", buffering=0) as file:
        before = pathlib.Path(f"/proc/{mount.worker()}/io").read_text()
        os.pread(file.fileno(), 200_000, 0)
        after = pathlib.Path(f"/proc/{mount.worker()}/io").read_text()
        written = [int(text.split("wchar: ")[1].split()[0]) for text in (before, after)]
        return written[1] - written[0] < min(os.fstat(file.fileno()).st_size, 200_000)


def check_reads(mount, sizes=SIZES):
    listed = {str(path.relative_to(mount.dir)): path.stat().st_size for path in mount.dir.rglob("*") if path.is_file()}
    assert listed == sizes
    draw = random.Random(1)
    for _ in range(3):
        for name, size in sizes.items():
            expected = data.content(name, size)
            with open(mount / name, "rb", buffering=0) as file:
                assert file.read() == expected, name
                for at, length in [(draw.randrange(size + 2), draw.randrange(2 * MIB)) for _ in range(5)]:
                    assert os.pread(file.fileno(), length, at) == expected[at : at + length], (name, at, length)
                for kind in (mmap.MAP_SHARED, mmap.MAP_PRIVATE) if size else ():
                    with mmap.mmap(file.fileno(), 0, kind, mmap.PROT_READ) as pages:
                        assert pages[:] == expected, name


@pytest.mark.parametrize("way", ["network", "target", "cache node"])
@pytest.mark.parametrize("kind", ["plain", "sliced", "remote"])
def test_files_have_the_bytes_of_their_objects(site, origin, kind, way):
    if kind == "remote":
        source = f"s3://far-{way[0]}"
        for name, size in SIZES.items():
            origin.make(source[5:], name, size)
    else:
        source = filled(site, SIZES, *(["ec.enabled=true", "ec.objsize_limit=-1", "ec.parity_slices=1"] if kind == "sliced" else []))
    beside = {"network": None, "target": site.nodes[1], "cache node": site.cache}[way]
    with site.mount(source, beside=beside) as mount:
        check_reads(mount)
        assert error(open, mount / "one", "r+b") == error(os.mkdir, mount / "new") == "EROFS"
        assert "WARN" not in mount.log()


def test_a_small_file_takes_one_get_at_its_owner_and_if_immutable_none_in_later_epochs(site):
    sizes = {f"set/{n:03}": 20_000 + n for n in range(40)}
    with site.mount(filled(site, sizes) + "/set/", "--immutable") as mount:
        names = sorted(os.listdir(mount.dir))

        def epoch():
            before = [site.requests("get"), site.requests("head"), site.metric("weir_client_requests_total", site.nodes[:1], '"get"')]
            for name in names:
                assert (mount / name).read_bytes() == data.content(f"set/{name}", sizes[f"set/{name}"])
            after = [site.requests("get"), site.requests("head"), site.metric("weir_client_requests_total", site.nodes[:1], '"get"')]
            return [new - old for new, old in zip(after, before, strict=True)]

        assert epoch()[:2] == [40, 0]
        assert epoch() == [0, 0, 0]
    for ttl in ("0", "1h"):
        with site.mount(filled(site, sizes) + "/set", "--ttl", ttl) as mount:
            until("the gateway relays no read", lambda: epoch() == [40, 0, 0])
            assert [epoch()[0] for _ in range(3)] == [40] * 3


def test_names_as_people_bring_them(site):
    bucket, s3 = site.bucket(), site.s3()
    shown = ["a b", "ü/日本語", "100%", "a+b&c=d?e#f", "line\nbreak", "-rf", "back\\slash", "x" * 255, "both/inside", "~ '\""]
    for name in [*shown, "both", "hidden//twice", "hidden/" + "y" * 256, "marked/"]:
        s3.put_object(Bucket=bucket, Key=name, Body=name.encode())
    with site.mount(bucket) as mount:
        for name in shown:
            assert (mount / name).read_text() == name
        assert sorted(os.listdir(mount.dir)) == sorted({name.split("/")[0] for name in shown} | {"hidden", "marked"})
        assert os.listdir(mount / "hidden") == os.listdir(mount / "marked") == []
        assert error(os.stat, os.fsencode(mount.dir) + b"/\xff") == "ENOENT"
        assert error(os.stat, mount / ("z" * 256)) == "ENAMETOOLONG"
    assert site.metric("weir_mount_hidden_names_total") >= 2


@pytest.mark.parametrize("way", ["network", "cache node"])
def test_changes_of_others_show_and_an_open_file_never_mixes_versions(site, way):
    size = 12 * MIB
    bucket = filled(site, {"big": size, "small": 10, "gone": 10})
    with site.mount(bucket, "--ttl", "1s", beside=site.cache if way == "cache node" else None) as mount:
        with open(mount / "big", "rb", buffering=0) as old:
            assert (old.read(10), (mount / "small").read_bytes()) == (data.content("big", 10), data.content("small", 10))
            assert not (mount / "new").exists()
            for name, length in [("big", size), ("small", 20), ("new", 5)]:
                put(site, bucket, name, "second", length)
            site.must("DELETE", f"/s3/{bucket}/gone")
            until("the new names", lambda: sorted(os.listdir(mount.dir)) == ["big", "new", "small"] and (mount / "new").exists())
            until("the new content", lambda: (mount / "small").read_bytes() == data.content("second", 20))
            until("the new content", lambda: (mount / "big").read_bytes() == data.content("second", size))
            try:
                assert os.pread(old.fileno(), 100, size - 100) == data.content("big", 100, size - 100)
            except OSError as stale:
                assert stale.errno == errno.ESTALE


def test_an_open_finds_the_present_version_although_the_listing_is_old(site):
    bucket = filled(site, {"longer": 10, "shorter": 3 * MIB, "emptied": 3 * MIB, "same": 10, "gone": 10})
    with site.mount(bucket, "--ttl", "1h") as mount:
        assert len([path.stat() for path in mount.dir.iterdir()]) == 5
        site.must("DELETE", f"/s3/{bucket}/gone")
        for name, size in {"longer": 2 * MIB, "shorter": 7, "emptied": 0, "same": 10}.items():
            put(site, bucket, name, "second", size)
            assert (mount / name).read_bytes() == data.content("second", size), name
            assert (mount / name).stat().st_size == size
        assert error(open, mount / "gone") == "ENOENT"


def sized_read(path):
    """Reads as many bytes as `stat` shows, with a small buffer."""
    size = path.stat().st_size
    with open(path, "rb", buffering=512) as file:
        return file.read(size).ljust(size)


@pytest.mark.parametrize("flags", [[], ["--file-mode", "640"], ["--write"]], ids=["plain", "modes", "write"])
@pytest.mark.parametrize(("old", "size"), [(3, 1003), (256 << 10, 2 * MIB), (2 * MIB + 1, 7)])
def test_programs_copy_a_replaced_file_whole(site, tmp_path, flags, old, size):
    commands = {"tar": "tar c tar | tar xO", "cat": "cat cat", "dd": "dd if=dd bs=4M count=1", "cp": "cp cp /dev/stdout",
                "head": "head -c $(stat -c %s head) head"}
    names, new = ["tarfile", "sized", "held", "tree/file", *commands], data.content("second", size)
    bucket = filled(site, dict.fromkeys(names, old))
    with site.mount(bucket, "--ttl=1h", *flags, beside=site.nodes[1]) as mount, open(mount / "held", "rb") as held:
        for name in names:
            assert (mount / name).stat().st_size == old
            put(site, bucket, name, "second", size)
        with tarfile.open(tmp_path / "all.tar", "w") as archive:
            archive.add(mount / "tarfile")
            assert archive.getmembers()[-1].size == size
        assert sized_read(mount / "sized") == sized_read(mount / "held") == new
        assert os.fstat(held.fileno()).st_size == old
        assert (shutil.copytree(mount / "tree", tmp_path / "tree") / "file").read_bytes() == new
        for command in commands.values():
            assert subprocess.check_output(["bash", "-o", "pipefail", "-c", command], cwd=mount.dir) == new, command


@pytest.mark.parametrize("flags", [["--ttl=1h"], ["--ttl=1h", "--file-mode", "640"], ["--immutable"]], ids=["plain", "modes", "immutable"])
def test_a_stale_size_fails_no_open(site, flags):
    sizes = {"longer": 9000, "shorter": 7}
    bucket = filled(site, dict.fromkeys([*sizes, "other"], 4096))
    with site.mount(bucket, *flags, beside=site.nodes[1]) as mount:
        for name, size in sizes.items():
            assert all((mount / "other").exists() for _ in range(50))
            put(site, bucket, name, "second", size)
            assert (mount / name).stat().st_size in (4096, size)
            assert (mount / name).read_bytes() == sized_read(mount / name) == data.content("second", size)


@needs_passthrough
def test_a_cache_node_keeps_whole_files_of_every_size_and_hands_them_over(site):
    sizes = {"tiny": 3000, "small": 100_000, "medium": 3 * MIB + 1, "large": 65 * MIB}
    bucket, stored = filled(site, sizes), site.metric("weir_extra_stored_bytes_total", [site.cache])
    with site.mount(bucket, "--immutable", beside=site.cache) as mount:
        assert [is_passed(mount, name) for name in sizes] == [True, True, True, False]
        with open(mount / "large", "rb") as file:
            assert data.same(file, "large", sizes["large"]) is None
        until("the large file is whole", lambda: is_passed(mount, "large"))
        before = site.requests("get") + site.requests("head")
        for name, size in sizes.items():
            with open(mount / name, "rb") as file:
                assert data.same(file, name, size) is None
        assert site.requests("get") + site.requests("head") == before
    assert site.metric("weir_extra_stored_bytes_total", [site.cache]) - stored >= sum(sizes.values())
    assert site.metric("weir_mount_passed_opens_total", [site.cache]) >= 8
    [row] = [row for row in json.loads(site.weir("top", "--json"))["nodes"] if row["address"] == site.cache.url]
    assert row["mounts"]["passed_opens"] >= 8 and "passed through" in site.weir("top")
    # Clients of S3 get the same files, and small objects stay too.
    put(site, bucket, "by-s3", "by-s3", 3000)
    bearer, sent = {"Authorization": f"Bearer {site.tokens['root']}"}, site.metric("weir_extra_sent_bytes_total", [site.cache])
    stored = site.metric("weir_extra_stored_bytes_total", [site.cache])
    for name, size in [("medium", sizes["medium"]), *[("by-s3", 3000)] * 4]:
        assert once(site.cache.port, "GET", f"/s3/{bucket}/{name}", headers=bearer.items()).body == data.content(name, size)
    until("the counts", lambda: site.metric("weir_extra_sent_bytes_total", [site.cache]) - sent == sizes["medium"] + 12_000)
    assert site.metric("weir_extra_stored_bytes_total", [site.cache]) - stored == 3000


@pytest.fixture(scope="module")
def single(scratch):
    with Site(scratch("single"), hosts=1) as made:
        yield made


def file_of(site, bucket, name):
    return until("the object's file", lambda: [path for path in found(site.nodes[0].mountpaths, f"**/{bucket}/**/{name}")])[0]


@needs_passthrough
def test_small_objects_that_s3_clients_have_cached_are_handed_over(site, origin):
    """They are extents, which get files of their own without another download."""
    sizes = {"tiny": 3000, "small": 100_000, "largest": 256 << 10}
    for name, size in sizes.items():
        origin.make("few", name, size)
        site.must("GET", f"/s3/few/{name}")
    origin.reset()
    for name, size in sizes.items():
        [owner] = until("the copy", lambda name=name: [node for node in site.nodes if extents.stored(node.mountpaths, "few", name)])
        with site.mount("s3://few", beside=owner) as mount:
            assert is_passed(mount, name) and (mount / name).read_bytes() == data.content(name, size)
        assert site.must("GET", f"/s3/few/{name}").body == data.content(name, size)
    assert origin.counts()["get_total"] == 0


@needs_passthrough
def test_no_program_changes_a_stored_file_through_passthrough(single):
    bucket, size = filled(single, {"kept": 300_000}), 300_000
    with single.mount(bucket, "--write", beside=single.nodes[0]) as mount, open(file_of(single, bucket, "kept"), "rb") as stored:
        assert is_passed(mount, "kept")
        with open(mount / "kept", "rb") as reader:
            # A new open of the descriptor has no name to look up again.
            assert error(open, f"/proc/self/fd/{reader.fileno()}", "r+b") == "ESTALE"
            assert error(mmap.mmap, reader.fileno(), 0) == "EACCES"
            with mmap.mmap(reader.fileno(), 0, mmap.MAP_PRIVATE) as private:
                private[:4] = b"mine"
            with open(mount / "kept", "r+b") as writer, mmap.mmap(writer.fileno(), 0) as shared:
                writer.write(b"new")
                shared[10:13] = b"map"
            os.truncate(mount / "kept", 20)
            assert reader.read() == data.content("kept", size)
        assert stored.read() == data.content("kept", size)
        old = data.content("kept", 20)
        assert single.must("GET", f"/s3/{bucket}/kept").body == b"new" + old[3:10] + b"map" + old[13:]


@needs_passthrough
def test_a_damaged_file_is_not_handed_over(single):
    bucket = filled(single, {"damaged": 300_000})
    with open(file_of(single, bucket, "damaged"), "r+b") as file:
        file.write(b"rot")
    with single.mount(bucket, beside=single.nodes[0]) as mount:
        assert error((mount / "damaged").read_bytes) == "EIO"


def ask_for_file(site, node, user, bucket, name):
    """The status of a request on a node's socket, and whether a file came with it."""
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(site.socket(node))
        bearer = f"Authorization: Bearer {site.tokens[user]}\r\n" if user else ""
        line.sendall(f"GET /v1/objects/{bucket}/{name} HTTP/1.1\r\nHost: h\r\n{bearer}weir-relay: mount\r\nWeir-Pass: now\r\n\r\n".encode())
        answer, files, _, _ = socket.recv_fds(line, 4096, 1)
        for file in files:
            os.close(file)
        return int(answer.split()[1]), bool(files)


def test_a_user_with_a_denial_reads_nothing(site):
    bucket = filled(site, {"open/a": 200_000, "secret/a": 200_000, "tagged": 200_000})
    site.add("ann", "--read", f"ais://{bucket}")
    site.add("bob", "--read", f"ais://{bucket}/open/")
    site.s3().put_object_tagging(Bucket=bucket, Key="tagged", Tagging={"TagSet": [{"Key": "class", "Value": "secret"}]})
    denial = {"Effect": "Deny", "Principal": {"AWS": "ann"}, "Action": "s3:GetObject"}
    by_tag = {"Resource": f"arn:aws:s3:::{bucket}/tagged", "Condition": {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}}
    policy = {"Version": "2012-10-17", "Statement": [denial | {"Resource": f"arn:aws:s3:::{bucket}/secret/*"}, denial | by_tag]}
    site.s3().put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    for name in ["secret/a", "tagged"]:
        # The cache node has the file, and one of the targets.
        assert sum(ask_for_file(site, node, "root", bucket, name)[1] for node in [site.cache, *site.nodes[1:]]) >= 1
        for node in [site.cache, *site.nodes[1:]]:
            assert not any(ask_for_file(site, node, user, bucket, name)[1] for user in ["ann", "bob", None])
            assert ask_for_file(site, node, None, bucket, name)[0] in (401, 403)
    for user, beside in [("ann", None), ("ann", site.cache), ("bob", site.cache)]:
        with site.mount(bucket, user=user, beside=beside) as mount:
            assert (mount / "open/a").read_bytes() == data.content("open/a", 200_000)
            assert error(open, mount / "secret/a") == error(open, mount / "tagged") == "EACCES"
    assert os.stat(site.socket(site.cache)).st_mode & 0o777 == 0o600


def test_a_mount_follows_a_replaced_key(single):
    bucket = filled(single, {"a": 10})
    single.add("old", "--read", f"ais://{bucket}")
    single.add("new", "--read", f"ais://{bucket}")
    with single.mount(bucket, "--ttl", "0", user="old") as mount:
        single.weir("user", "rm", "old")
        assert error(open, mount / "a") == "EACCES"
        shutil.copy(single.credentials("new"), single.base / "old.env")
        assert (mount / "a").read_bytes() == data.content("a", 10)


class Epochs:
    """Threads that read files again and again, until the block ends. They fail at an error or a wrong byte."""

    def __init__(self, mount, sizes):
        self.done, self.reads, self.pool = threading.Event(), 0, concurrent.futures.ThreadPoolExecutor()
        self.readers = [self.pool.submit(self.read, mount, sizes, seed) for seed in range(3)]

    def read(self, mount, sizes, seed):
        draw = random.Random(seed)
        while not self.done.is_set():
            name = draw.choice(sorted(sizes))
            with open(mount / name, "rb") as file:
                is_mapped = sizes[name] and draw.random() < 0.3
                got = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)[:] if is_mapped else file.read()
            assert got == data.content(name, sizes[name]), name
            assert os.path.basename(name) in os.listdir((mount / name).parent)
            self.reads += 1

    def go_on(self, reads=1):
        wanted = self.reads + reads
        until("more reads", lambda: self.reads >= wanted or any(reader.done() for reader in self.readers))

    def __enter__(self):
        self.go_on()
        return self

    def __exit__(self, *_):
        self.go_on(10)
        self.done.set()
        for reader in self.readers:
            reader.result()


@needs_passthrough
@pytest.mark.parametrize("way", ["network", "passthrough"])
def test_kills_and_upgrades_of_the_mount_s_processes_fail_no_read(single, way):
    sizes = SIZES | {f"set/{n}": 70_000 + n for n in range(30)}
    program = shutil.copy(binary(), single.base / f"weir-{way}")
    beside = single.nodes[0] if way == "passthrough" else None
    with single.mount(filled(single, sizes), "--ttl", "1s", beside=beside, program=program) as mount, Epochs(mount, sizes) as epochs:
        for kill in range(15 if SHORT else 100):
            mount.kill_worker()
            epochs.go_on(kill % 3)
        os.replace(shutil.copy(binary(), f"{program}.new"), program)
        for sent in (signal.SIGHUP, signal.SIGKILL, signal.SIGHUP):
            epochs.go_on(10)
            old = mount.worker()
            os.kill(mount.supervisor(), sent)
            mount.worker(besides=old)
        assert [os.readlink(f"/proc/{pid}/exe") for pid in (mount.worker(), mount.supervisor())] == [str(program)] * 2


def test_the_loss_of_a_node_fails_no_read(scratch):
    with Site(scratch("loss"), hosts=3) as site:
        sizes = {f"set/{n}": 70_000 + n for n in range(12)} | {"set/large": 9 * MIB}
        bucket = filled(site, sizes, "ec.enabled=true", "ec.objsize_limit=1048576", "ec.data_slices=1", "ec.parity_slices=1")
        with site.mount(bucket, "--ttl", "0", beside=site.nodes[0]) as mount, Epochs(mount, sizes) as epochs:
            epochs.go_on(20)
            # It is the endpoint, and the node on the mount's host.
            site.nodes[0].kill9()
            epochs.go_on(30)


def test_many_names_and_open_files_stay_within_the_memory(site, origin):
    names, files, budget = (30_000, 150, 32) if SHORT else (1_000_000, 1000, 128)
    origin.make("many", "wide/", 10, count=names)
    with site.mount("s3://many", "--memory", f"{budget}MiB") as mount:
        assert sum(entry.stat().st_size for entry in os.scandir(mount / "wide")) == 10 * names
        assert mount.memory() < budget * MIB
    bucket = filled(site, {"large": 8 * MIB})
    with site.mount(bucket, "--memory", f"{budget}MiB") as mount:
        opened = [os.open(mount / "large", os.O_RDONLY | os.O_DIRECT) for _ in range(files)]
        room = mmap.mmap(-1, MIB // 2)
        for at in range(0, MIB, len(room)):
            for file in opened:
                assert os.preadv(file, [room], at) == len(room) and room[:100] == data.content("large", 100, at)
        assert mount.memory() < budget * MIB
        for file in opened:
            os.close(file)


def test_a_long_listing_in_a_writable_mount_takes_few_requests(site, origin):
    origin.make("listed", "images/", 10, count=2000)
    with site.mount("s3://listed", "--write") as mount:
        before = site.requests("head")
        assert subprocess.check_output(["ls", "-l", mount / "images"]).count(b" 10 ") >= 2000
        assert site.requests("head") - before < 50


def test_a_repository_of_the_hub_is_a_directory(scratch):
    base, files = scratch("hub"), {"config.json": b"{}", "onnx/model.onnx": data.content("model", 3 * MIB)}
    hub, node = Hub(), Node(base / "node")
    hub.add("owner/model", files)
    hub.name_in(node)
    node.start()
    try:
        with Mount("hf://models/owner/model@main", base / "model", "--endpoint", node.url, "--no-passthrough") as mount:
            for _ in range(2):
                assert {str(path.relative_to(mount.dir)): path.read_bytes() for path in mount.dir.rglob("*") if path.is_file()} == files
    finally:
        node.stop()


@needs_passthrough
def test_the_metrics_count_what_mounts_do(single):
    bucket = single.bucket()
    exact = {"weir_mount_written_bytes_total": 5, "weir_mount_passed_bytes_total": 5, "weir_mount_restarts_total": 1,
             "weir_mount_errors_total": 0}
    cached, fetched, read = "weir_mount_cached_opens_total", "weir_mount_fetched_opens_total", "weir_mount_read_bytes_total"
    before = {name: single.metric(name) for name in [*exact, cached, fetched, read]}

    def growth(name):
        return single.metric(name) - before[name]

    with single.mount(bucket, "--write") as mount:
        (mount / "a").write_bytes(b"bytes")
    with single.mount(bucket, "--immutable") as mount:
        until("an open from the page cache", lambda: (mount / "a").read_bytes() and growth(cached))
    with single.mount(bucket, beside=single.nodes[0]) as mount:
        mount.kill_worker()
        assert (mount / "a").read_bytes() == b"bytes"
    assert {name: growth(name) for name in exact} == exact and growth(read) == 5 * growth(fetched) > 0


def test_a_mount_that_cannot_work_says_why(single):
    place, bucket = single.base / "place", single.bucket()
    place.mkdir()
    single.add("stranger")
    for words, cause in [
        (["ais://absent", place], "does not exist"),
        ([f"ais://{bucket}", place / "absent"], "No such file"),
        ([f"ais://{bucket}", place, "--credentials", single.credentials("stranger")], "stranger"),
        ([f"ais://{bucket}", place, "--endpoint", "https://127.0.0.1:1"], "no node responds"),
        ([f"ais://{bucket}", place, "--endpoint", single.url.replace("https:", "http:")], "begin its URL with https://"),
        ([f"ais://{bucket}", place, "--write", "--staging", place], "would hide it"),
        ([f"ais://{bucket}", place, "--credentials", single.base / "secret"], "expected lines"),
    ]:
        done = single.run("mount", *words)
        assert done.returncode == 1 and cause.lower() in done.stderr.lower(), done.stderr
        assert not os.path.ismount(place)
    with Mount(f"ais://{bucket}", place, "--credentials", single.credentials("root"), "--socket", single.base / "absent") as mount:
        assert "not passed through" in mount.said or "Linux 6.9" in mount.said
        assert "already" in single.run("mount", f"ais://{bucket}", place).stderr
    with single.mount(f"{bucket}/mistyped") as mount:
        assert 'begins with "mistyped/"' in mount.said


def test_fstab_systemd_and_a_user_without_root_can_mount(single):
    """In a mount namespace, whose /dev/fuse everybody may open, and whose /sbin has the helper."""
    if not shutil.which("fusermount3"):
        pytest.skip("fusermount3 is not installed")
    bucket = filled(single, {"a": 10})
    script = f"""
    mount -t tmpfs none /mnt; cd /mnt; mkdir by-fstab by-user by-unit upper work
    cp {binary()} weir; cp {single.trust["AIS_CLIENT_CA"]} ca.pem; sed 's|BUNDLE=.*|BUNDLE=/mnt/ca.pem|' {single.credentials("root")} >key
    mknod -m 666 fuse c 10 229; mount --bind fuse /dev/fuse; chown nobody by-user; chmod 644 key ca.pem
    ln -s /mnt/weir upper/mount.fuse.weir; mount -t overlay none -o lowerdir=/usr/sbin,upperdir=upper,workdir=work /usr/sbin
    echo 'ais://{bucket} /mnt/by-fstab fuse.weir _netdev,credentials=/mnt/key,no_passthrough,ttl=5s 0 0' >fstab
    mount -a --fstab fstab; mount -a --fstab fstab; wc -c <by-fstab/a; umount by-fstab
    setpriv --reuid nobody --regid nogroup --clear-groups sh -ec '
        ./weir mount ais://{bucket} by-user --credentials key --socket /mnt/socket; wc -c <by-user/a; fusermount3 -u by-user'
    NOTIFY_SOCKET=@weir-test-{os.getpid()} ./weir mount ais://{bucket} by-unit --credentials key --no-passthrough --foreground &
    read ready; wc -c <by-unit/a; kill $!; wait $!; ls by-unit
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(f"\0weir-test-{os.getpid()}")
        systemd.settimeout(120)
        command = ["unshare", "--mount", "sh", "-ec", script]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as shell:
            told = systemd.recv(100)
            output, errors = shell.communicate(b"\n")
    assert (shell.returncode, output.split(), told) == (0, [b"10"] * 3, b"READY=1"), errors.decode()
    assert b"needs root" in errors
