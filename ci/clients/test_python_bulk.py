"""The command line and the fsspec file system work on many objects with few requests, and let the origin make their copies."""

import subprocess
import uuid

import fsspec
import pytest
from fsspec.callbacks import Callback
from harness import node
from harness.gate import Gate
from harness.minio import direct, minio
from harness.wire import once

FILES = {f"{number % 3}/{number}.bin": b"x" * number for number in range(40)} | {"a&<b> \u0436": b"odd", "line\nfeed": b"control"}


class Site:
    def __init__(self, cluster, gate, origin):
        self.cluster, self.gate, self.origin, self.bucket = cluster, gate, origin, f"b{uuid.uuid4().hex}"
        self.fs, self.root, self.uri = fsspec.filesystem("weir", endpoint=cluster.url), f"s3/{self.bucket}", f"s3://{self.bucket}"
        origin.create_bucket(Bucket=self.bucket)
        self.fs.pipe({f"{self.root}/set/{name}": content for name, content in FILES.items()} | {f"{self.root}/set2/a": b"neighbour"})
        self.weir("evict", "-r", f"{self.uri}/set/")
        gate.calls.clear()

    def weir(self, *words):
        return node.weir(self.cluster.url, *words)

    def stored(self, prefix):
        keys = [entry["Key"] for entry in self.origin.list_objects_v2(Bucket=self.bucket, Prefix=prefix).get("Contents", [])]
        return {key.removeprefix(prefix): self.origin.get_object(Bucket=self.bucket, Key=key)["Body"].read() for key in keys}

    def fetched(self):
        lines = [line for target in self.cluster.targets for line in once(target.port, "GET", "/metrics").body.splitlines()]
        return sum(float(line.split()[-1]) for line in lines if line.startswith(b"weir_cache_origin_bytes_total{"))


@pytest.fixture(scope="module")
def world(scratch, assemble):
    with minio(scratch) as url, Gate(url) as gate:
        yield assemble("bulk", targets=2, origins=[gate.url]), gate, direct(url)


@pytest.fixture
def site(world):
    return Site(*world)


@pytest.mark.parametrize("way, prefix, keeps", [
    (lambda s: s.fs.cp(f"{s.root}/set", f"{s.root}/new", recursive=True), "new/", True),
    (lambda s: s.fs.mv(f"{s.root}/set", f"{s.root}/new", recursive=True), "new/", False),
    (lambda s: s.weir("cp", "-r", f"{s.uri}/set", f"{s.uri}/new"), "new/set/", True),
    (lambda s: s.weir("mv", "-r", f"{s.uri}/set", f"{s.uri}/new"), "new/", False),
], ids=["fs.cp", "fs.mv", "weir cp", "weir mv"])
def test_the_origin_makes_copies(site, way, prefix, keeps):
    before = site.fetched()
    way(site)
    assert (site.stored(prefix), site.stored("set/"), site.stored("set2/")) == (FILES, FILES if keeps else {}, {"a": b"neighbour"})
    assert site.fetched() == before


def test_a_move_leaves_its_bucket_and_never_replaces_a_source(site):
    site.weir("create", local := f"ais://l{site.bucket}")
    site.weir("mv", f"{site.uri}/set2/a", f"{local}/dir/")
    site.weir("mv", f"{local}/dir/a", f"{site.uri}/back")
    assert (site.stored("set2/"), site.stored("back"), site.fs.find(local)) == ({}, {"": b"neighbour"}, [])
    for *words, cause in [("back", "back", "a source too"), ("-r", "set", "set/", "a source too"), ("absent", "back", "absent"),
                          ("-r", "se", "new", "no object matches"), ("-r", "se*", "new", "no prefix")]:
        with pytest.raises(subprocess.CalledProcessError) as refused:
            site.weir("mv", *(word if word == "-r" else f"{site.uri}/{word}" for word in words))
        assert cause in refused.value.stderr
    assert (site.stored("set/"), site.stored("back")) == (FILES, {"": b"neighbour"})


@pytest.mark.parametrize("way", [
    lambda s, _: s.weir("rm", "-r", f"{s.uri}/set"),
    lambda s, _: s.fs.rm(f"{s.root}/set", recursive=True),
    lambda s, names: s.fs.rm([f"{s.root}/set/{name}" for name in [*names, "absent"]]),
], ids=["weir rm", "a directory", "a list"])
@pytest.mark.parametrize("fits_xml", [True, False])
def test_deletions_come_in_batches(site, way, fits_xml):
    names = [name for name in FILES if "\n" not in name or not fits_xml]
    if fits_xml:
        site.origin.delete_object(Bucket=site.bucket, Key="set/line\nfeed")
    way(site, names)
    assert (site.stored("set/"), site.stored("set2/")) == ({}, {"a": b"neighbour"})
    assert (site.gate.calls.total() < 15) == fits_xml


def test_a_tree_takes_one_request_for_each_file(site, tmp_path):
    class Counter(Callback):
        def branched(self, *_):
            branches.append(Callback())
            return branches[-1]

    branches, size = [], sum(map(len, FILES.values()))
    assert site.fs.du(f"{site.root}/set") == size
    assert site.fs.glob(f"{site.root}/set/0/1*") == [f"{site.root}/set/0/{n}.bin" for n in (12, 15, 18)]
    site.fs.get(f"{site.root}/set", str(tmp_path / "copy"), recursive=True, callback=(got := Counter()))
    assert {name: (tmp_path / "copy" / name).read_bytes() for name in FILES} == FILES and site.gate.calls.total() < len(FILES) + 15
    site.fs.put(str(tmp_path / "copy"), f"{site.root}/new", recursive=True, callback=(put := Counter()))
    assert site.stored("new/") == FILES
    assert (got.value, put.value, sum(branch.value for branch in branches)) == (len(FILES), len(FILES), 2 * size)


def test_an_error_names_its_file(site, tmp_path):
    (tmp_path / "file").touch()
    for call, name in [(lambda: site.fs.get([f"{site.root}/absent"], [str(tmp_path / "a")]), "absent"),
                       (lambda: site.fs.get([f"{site.root}/set2/a"], [str(tmp_path / "file/a")]), "file/a"),
                       (lambda: site.fs.put([str(tmp_path / "missing")], [f"{site.root}/a"]), "missing")]:
        with pytest.raises(OSError, match=name):
            call()
    with pytest.raises(ZeroDivisionError):
        site.fs.get(f"{site.root}/set2/a", str(tmp_path / "b"), callback=Callback(hooks={"fails": lambda _, value: value and 1 / 0}))
    assert not (tmp_path / "a").exists()


def test_a_directory_origin_is_read_as_a_bucket_is(tmp_path):
    for name, content in FILES.items():
        (tmp_path / "files" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "files" / name).write_bytes(content)
    server = node.Node(tmp_path / "node", mountpaths=1)
    with open(server.config, "a") as config:
        config.write(f'[[origins]]\nprovider = "dir"\nendpoint = "{tmp_path}/files"\nbucket = "files"\n')
    server.start()
    try:
        fs = fsspec.filesystem("weir", endpoint=server.url)
        assert fs.cat("dir/files", recursive=True) == {f"dir/files/{name}": content for name, content in FILES.items()}
        assert bytes(fs.client.read("dir://files/1/4.bin")) == b"xxxx"
        pytest.raises(OSError, fs.rm, "dir/files/1", recursive=True)
        assert fs.du("dir/files") == sum(map(len, FILES.values()))
    finally:
        server.stop()
