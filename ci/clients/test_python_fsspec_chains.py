"""Transactions, mappers and local caches in chains of fsspec file systems."""

# ruff: noqa: F811

import contextlib
import errno
import functools
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pytest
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
