"""Transactions, mappers, and fsspec's local caches over Weir."""

import contextlib
import errno
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pytest
from test_python_fsspec import LARGE, fs, pytestmark, root, site  # noqa: F401


@pytest.mark.parametrize("cache", ["simplecache", "filecache", "blockcache"])
def test_a_local_cache(fs, root, tmp_path, cache):
    options = {"weir": fs.storage_options, cache: {"cache_storage": str(tmp_path)}}
    front = fsspec.url_to_fs(url := f"{cache}::weir://{root}", **options)[0]
    for mode in "wa":
        with fsspec.open(f"{url}/a", mode, **options) as file:
            file.write(mode)
    with fsspec.open_files([f"{url}/b"], "wb", **options) as [file]:
        file.write(b"b")
    with front.transaction:
        front.pipe(f"{root}/c", b"c")
    fs.pipe(f"{root}/d", b"d")
    files = {f"{root}/a": b"wa", f"{root}/b": b"b", f"{root}/c": b"c", f"{root}/d": b"d"}
    assert fs.cat(root, recursive=True) == front.cat(list(files)) == files
    assert front.isdir(root) and front.ls(url, detail=False) == front.glob(f"{url}/*") == list(files)
    with fsspec.open(f"{url}/d", **options) as file:
        assert file.read() == front.get_mapper(root)["d"] == b"d"
    with front.open(f"{root}/e", "wb", Metadata={"through": cache}) as file:
        file.write(b"efg")
    assert fs.metadata(f"{root}/e") == {"through": cache} and front.cat_file(f"{root}/e", start=1) == b"fg"
    front.get(f"{root}/e", str(copy := tmp_path / "copy"), version_id="null")
    assert copy.read_bytes() == b"efg"
    front.rm(url, recursive=True)
    assert not fs.exists(root)


def test_no_change_overtakes_the_writes_of_a_transaction(fs, root):
    a, b, directory = f"{root}/d/a", f"{root}/b", f"{root}/d"
    fs.pipe({a: b"old", b: b"b"})
    changes = [lambda: fs.cp(a, b), lambda: fs.cp_file(b, a), lambda: fs.mv(a, b), lambda: fs.mv(b, a), lambda: fs.rm([a]),
               lambda: fs.rm_file(a), lambda: fs.rm(directory, recursive=True), lambda: fs.rm(directory + "/*"),
               lambda: fs.rmdir(directory), lambda: fs.touch(a, truncate=False), fs.get_mapper(directory).clear]
    with fs.transaction:
        fs.pipe(a, b"first")
        fs.write_text(a, "new")
        for change in *changes, fs.transaction.__enter__:
            with pytest.raises(NotImplementedError, match="transaction"):
                change()
        fs.mv(b, directory + "/")
        assert fs.cat(a) == b"old"
    assert fs.cat(root, recursive=True) == {a: b"new", f"{directory}/b": b"b"}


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


def test_a_saver_that_ignores_permission_errors_sees_each_refusal(site, fs):
    site.weir("quota", "set", uri := f"ais://{site.bucket()}", "--bytes", "1KiB")
    site.add("saver", "--read", uri)
    denied = fsspec.filesystem("weir", credentials=site.credentials("saver"))
    for front, number in (fs, errno.EDQUOT), (denied, errno.ECANCELED):
        for data in bytes(2000), LARGE:
            with pytest.raises(OSError) as raised, contextlib.suppress(PermissionError), front.transaction:
                front.pipe(f"{uri}/last.ckpt", data)
            assert raised.value.errno == number


def test_a_mapper_s_failed_read_passes_for_no_missing_key(site, fs, root):
    fs.pipe(f"{root}/a", b"1")
    site.add("blind", "--read", f"ais://{site.bucket()}")
    mapper = pickle.loads(pickle.dumps(fsspec.filesystem("weir", credentials=site.credentials("blind")).get_mapper(root)))
    for read in lambda: mapper.get("a"), lambda: mapper.getitems(["a"]), lambda: mapper.getitems(["a"], on_error="omit"):
        with pytest.raises(RuntimeError) as raised:
            read()
        assert isinstance(raised.value.__cause__, PermissionError)
    assert isinstance(mapper.getitems(["a"], on_error="return")["a"], RuntimeError)


def test_fsspec_s_own_mapper_omits_no_key_in_an_outage(fs, root, monkeypatch):
    monkeypatch.setattr(fs.client, "try_read_many", lambda items: [OSError(errno.EIO, "the origin is down") for _ in items])
    for on_error in "omit", "return":
        with pytest.raises(OSError, match="is down"):
            fsspec.FSMap(root, fs).getitems(["a", "b"], on_error=on_error)


def test_a_transaction_ends_while_other_threads_write(fs, root):
    is_over = threading.Event()

    def count():
        for number in range(2000):
            fs.pipe(f"{root}/count", b"%d" % number)
            if is_over.is_set():
                return number

    with ThreadPoolExecutor(2) as threads:
        with fs.transaction as transaction:
            log = threads.submit(fs.open, f"{root}/log", "wb").result()
            log.write(b"1")
            counting = threads.submit(count)
            while len(transaction.files) < 3:
                is_over.wait(0.001)
        is_over.set()
        assert b"%d" % counting.result() == fs.cat(f"{root}/count") and not fs.exists(f"{root}/log")
    with log:
        log.write(b"2")
    assert fs.cat(f"{root}/log") == b"12"


def test_an_abort_reports_the_files_of_other_threads(fs, root, caplog):
    with ThreadPoolExecutor(1) as thread, pytest.raises(KeyError), fs.transaction:
        fs.pipe(f"{root}/own", b"1")
        thread.submit(fs.pipe, f"{root}/other", b"2").result()
        raise KeyError
    assert not fs.exists(root) and "/other" in caplog.text and "/own" not in caplog.text
