"""Transactions, mappers and local caches in chains of fsspec file systems."""

# ruff: noqa: F811

import contextlib
import errno
import functools
import itertools
import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pytest
import weir
from test_python_fsspec import LARGE, WRITES, cache_over, fs, pytestmark, root, site  # noqa: F401

CHAINS = ["", "simplecache", "filecache", "blockcache", "dir", "dir simplecache", "filecache dir", "filecache simplecache"]


def layers(fs, root, chain):
    """The file systems of a chain, from Weir's, and the prefix of the outermost one's paths."""
    found = [fs]
    for protocol in chain.split():
        found.append(fsspec.filesystem(protocol, fs=found[-1], skip_instance_cache=True, **({"path": root} if protocol == "dir" else {})))
    return found, "" if "dir" in chain else root + "/"


@pytest.mark.parametrize("chain", CHAINS)
def test_no_change_overtakes_the_writes_of_a_transaction(fs, root, chain):
    chain, top = layers(fs, root, chain)
    front, a, b = chain[-1], top + "d/a", top + "b"
    changes = [lambda: front.cp(a, b), lambda: front.cp_file(b, a), lambda: front.mv(a, b), lambda: front.rm([a]),
               lambda: front.rm_file(a), lambda: front.rm(top + "d", recursive=True), lambda: front.rm(top + "d/*"),
               lambda: front.rmdir(top + "d"), front.get_mapper(top + "d").clear, lambda: front.get_mapper(top + "d").pop("a")]
    for layer in chain:
        front.pipe({a: b"old", b: b"b", a + "2": b""})
        for change in changes:
            with pytest.raises(NotImplementedError, match="transaction"), layer.transaction:
                change()
        with ThreadPoolExecutor(1) as thread, layer.transaction:
            front.pipe(a, b"first")
            front.write_text(a, "new")
            for change in *changes, layer.transaction.__enter__:
                assert isinstance(thread.submit(change).exception(), NotImplementedError)
            thread.submit(front.rm, a + "2").result()
            for read in front.cat, front.cat_file, front.open, lambda path: front.cat_ranges([path], [0], [1], on_error="raise"):
                with pytest.raises(NotImplementedError, match="cannot be read"):
                    read(a)
            assert bytes(fs.client.read(f"{root}/d/a".replace("/", "://", 1))) == b"old" and front.cat(b) == b"b"
        assert front.cat(a) == b"new" and fs.cat(root, recursive=True) == {f"{root}/d/a": b"new", f"{root}/b": b"b"}


@pytest.mark.parametrize("protocol", ["simplecache", "filecache"])
def test_a_read_only_cache_directory_hides_no_change(fs, root, tmp_path, protocol):
    a, b, storage = f"{root}/a", f"{root}/b", [str(tmp_path / "shared"), str(tmp_path / "own")]
    fs.pipe({a: b"old", b: b"old"})
    fsspec.filesystem(protocol, fs=fs, cache_storage=storage[0]).cat(a)
    cache = fsspec.filesystem(protocol, fs=fs, cache_storage=storage)
    writes = [functools.partial(write, cache, a, tmp_path) for write in WRITES.values()]
    for change in *writes, lambda: cache.pipe(a, b"new"), lambda: cache.cp(b, a), lambda: cache.mv(a, a + "2"), lambda: cache.rm(a):
        with pytest.raises(OSError, match="read-only cached copy"):
            change()
    assert cache.cat([a, b]) == fs.cat(root, recursive=True) == {a: b"old", b: b"old"}
    checking = fsspec.filesystem("filecache", fs=fs, cache_storage=storage, check_files=True)
    for front, path in (cache, b), (checking, a):
        for data in b"new", b"newer":
            front.pipe(path, data)
            assert [front.cat(path)] == front.cat_ranges([f"weir://{path}"], [0], [None]) == [data]


def test_a_mapper_reports_a_denied_deletion(site, fs, root):
    fs.pipe(f"{root}/a", b"1")
    site.add("mapper", "--read", "ais://data")
    denied = fsspec.filesystem("weir", credentials=site.credentials("mapper")).get_mapper(root)
    for change in denied.clear, lambda: denied.pop("a"):
        with pytest.raises(PermissionError):
            change()
    for _ in range(2):
        fs.get_mapper(root).clear()
        with pytest.raises(KeyError):
            del fs.get_mapper(root)["a"]


def test_a_missing_key_of_a_mapper_is_no_pattern(fs, root):
    (mapper := fs.get_mapper(root)).update({"x1": b"1", "y[1]": b"2"})
    for key in "x[1]", "x?", "*":
        assert mapper.get(key) is None
        with pytest.raises(KeyError):
            del mapper[key]
    assert mapper.getitems(["x[1]", "y[1]"], on_error="omit") == {"y[1]": b"2"}
    fs.get_mapper(f"{root}/x[1]").clear()
    assert mapper.pop("y[1]") == b"2" and dict(mapper) == {"x1": b"1"}


@pytest.mark.parametrize("cache", ["simplecache", "filecache", "blockcache"])
def test_a_cache_takes_its_own_url(fs, root, cache):
    front = fsspec.url_to_fs(url := f"{cache}::weir://{root}", weir=fs.storage_options)[0]
    front.pipe(f"{url}/a", b"1")
    assert front.isdir(url) and front.ls(url, detail=False) == front.glob(f"{url}/*") == [f"{root}/a"] and front.cat(f"{url}/a") == b"1"
    front.rm(f"{url}/a")
    with pytest.raises(FileNotFoundError):
        front.cat(f"{root}/a")


def test_a_saver_that_ignores_permission_errors_sees_each_refusal(site, fs):
    site.weir("quota", "set", uri := f"ais://{site.bucket()}", "--bytes", "1KiB")
    site.add("saver", "--read", uri)
    denied = fsspec.filesystem("weir", credentials=site.credentials("saver"))
    for front, number in (fs, errno.EDQUOT), (denied, errno.ECANCELED), (fsspec.filesystem("simplecache", fs=denied), errno.ECANCELED):
        for data in bytes(2000), LARGE:
            with pytest.raises(OSError) as raised, contextlib.suppress(PermissionError), front.transaction:
                front.pipe(f"{uri}/last.ckpt", data)
            assert raised.value.errno == number


def test_a_change_reaches_the_caches_of_other_threads(fs, root, cache_over):
    fs.pipe({f"{root}/a": b"0", f"{root}/b": b"2", f"{root}-other/a": b"0"})
    (elsewhere := layers(fs, root + "-other", "dir simplecache")[0][-1]).cat("a")
    readers, writer = [layers(fs, root, chain) for chain in CHAINS], cache_over(fs)

    def read():
        return {chain[-1].cat(top + "a") for chain, top in readers}

    with writer.open(f"{root}/a", "wb") as file:
        file.write(b"1")
        assert read() == {b"0"}
    assert read() == {b"1"}
    writer.mv(f"{root}/b", f"{root}/a")
    assert read() == {b"2"} and elsewhere.cat("a") == b"0"


@pytest.mark.parametrize("chain", ["", "simplecache", "filecache dir"])
def test_a_mapper_s_failed_read_passes_for_no_missing_key(site, fs, root, chain):
    fs.pipe(f"{root}/a", b"1")
    site.add(user := f"blind{len(chain)}", "--read", f"ais://{site.bucket()}")
    chain, top = layers(fsspec.filesystem("weir", credentials=site.credentials(user)), root, chain)
    mapper = chain[-1].get_mapper(top)
    for read in lambda: mapper.get("a"), lambda: mapper.getitems(["a"]), lambda: mapper.getitems(["a"], on_error="omit"):
        with pytest.raises(RuntimeError) as raised:
            read()
        assert isinstance(raised.value.__cause__, PermissionError)
    assert isinstance(mapper.getitems(["a"], on_error="return")["a"], RuntimeError)


@pytest.mark.parametrize("protocol", ["simplecache", "filecache"])
def test_a_dropped_copy_is_no_missing_object(fs, root, protocol, monkeypatch):
    cache, path = fsspec.filesystem(protocol, fs=fs, skip_instance_cache=True), f"{root}/a"
    check, versions = type(cache)._check_file, (b"%d" % number for number in itertools.count())

    def check_before_a_write(*arguments):
        found = check(*arguments)
        if found:
            cache.pipe(path, next(versions))
        return found

    cache.pipe(path, next(versions))
    cache.cat(path)
    monkeypatch.setattr(type(cache), "_check_file", check_before_a_write)
    for read in cache.cat, cache.cat_file, lambda path: cache.cat_ranges([path], [-1], [None])[0], cache.get_mapper("").get:
        assert read(path) == fs.cat(path)
    assert next(versions) == b"5"
    monkeypatch.setattr(fs, "info", lambda path, info=fs.info: (info(path), fs.pipe(path, next(versions)))[0])
    with pytest.raises(weir.ChangedError):
        cache.cat(path)


def test_threads_fill_one_filecache(fs, root, request):
    request.addfinalizer(functools.partial(sys.setswitchinterval, sys.getswitchinterval()))
    sys.setswitchinterval(1e-6)
    fs.pipe(files := {f"{root}/{number}": b"%d" % number for number in range(100)})
    cache = fsspec.filesystem("filecache", fs=fs, skip_instance_cache=True)
    # With many records, a thread adds one while another saves them.
    for number in range(1000):
        cache._metadata.update_file(str(number), {"blocks": True, "time": 0, "uid": ""})
    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(cache.cat_file, files)) == list(files.values())


@pytest.mark.parametrize("chain", ["", "simplecache"])
def test_a_transaction_ends_while_other_threads_write(fs, root, chain):
    front, is_over = layers(fs, root, chain)[0][-1], threading.Event()

    def count():
        for number in range(2000):
            front.pipe(f"{root}/count", b"%d" % number)
            if is_over.is_set():
                return number

    with ThreadPoolExecutor(2) as threads:
        with front.transaction as transaction:
            log = threads.submit(front.open, f"{root}/log", "wb").result()
            log.write(b"1")
            counting = threads.submit(count)
            while len(transaction.files) < 3:
                is_over.wait(0.001)
        is_over.set()
        assert b"%d" % counting.result() == fs.cat(f"{root}/count") and not fs.exists(f"{root}/log")
    with log:
        log.write(b"2")
    assert fs.cat(f"{root}/log") == b"12"


ABORT = """
import contextlib, json, sys
from concurrent.futures import ThreadPoolExecutor
import fsspec
fs, root, way = fsspec.filesystem("weir", **json.loads(sys.argv[1])), *sys.argv[2:]
with ThreadPoolExecutor(1) as thread, contextlib.suppress(KeyError, OSError), fs.transaction:
    fs.pipe(f"{root}/own", b"1") if way != "failed commit" else fs.open(f"{root}/own", "wb")
    thread.submit(fs.pipe, f"{root}/other", b"2").result()
    if way != "failed commit":
        raise KeyError
assert not fs.exists(root)
if way == "rewritten":
    fs.pipe(f"{root}/other", b"2")
print("ended")
"""


@pytest.mark.parametrize("way, status", [("abort", 1), ("failed commit", 1), ("rewritten", 0)])
def test_an_abort_reports_the_files_of_other_threads(fs, root, way, status):
    options = json.dumps(fs.storage_options, default=str)
    done = subprocess.run([sys.executable, "-c", ABORT, options, root, way], capture_output=True, text=True, timeout=120)
    assert (done.returncode, done.stdout) == (status, "ended\n"), done.stderr
    assert "/other" in done.stderr and "/own" not in done.stderr
