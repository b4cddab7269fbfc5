"""The fsspec file system against three hosts with HTTPS and keys."""

import asyncio
import contextlib
import functools
import gc
import gzip
import io
import multiprocessing
import pickle
import signal
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import fsspec
import pytest
import weir
from harness.data import content
from harness.mount_site import Site
from weir.fsspec import WeirFile

MIB = 1 << 20
# More than one part.
LARGE = content(1, 16 * MIB + 5)
AWKWARD = ["a b+c%20#?ü", "x[1]", "x1", "star*/in", "starry", "both", "both/below", "gap//deep/er", "url/s3://b/k", "@at", "q?"]

pytestmark = pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")


@pytest.fixture(scope="module")
def site(scratch, origin):
    origin.make("fsspec-remote")
    with Site(scratch("fsspec"), origins=[origin.url]) as site:
        site.weir("create", "ais://data")
        yield site


@pytest.fixture
def fs(site):
    return fsspec.filesystem("weir", credentials=site.credentials("root"))


@pytest.fixture
def root(request):
    return f"{getattr(request, 'param', 'ais/data')}/{uuid.uuid4()}"


local_and_remote = pytest.mark.parametrize("root", ["ais/data", "s3/fsspec-remote"], indirect=True)


def test_paths_above_the_keys(fs):
    fs.pipe("ais://data/top", b"1")
    assert fs.cat("weir://ais/data/top") == b"1" and fs.modified("ais/data/top").year > 2000
    assert "ais" in fs.ls("", detail=False) and fs.glob("ais/d*") == ["ais/data"]
    assert fs.isdir("ais/data") and not fs.exists("ais/missing") and not fs.exists("ais/data/to")
    with pytest.raises(OSError, match="PROVIDER/BUCKET/KEY"):
        fs.open("weir://data/top")
    with pytest.raises(ValueError, match="within buckets"):
        fs.rm("ais", recursive=True)
    with pytest.raises(TypeError, match="endpoint_url"):
        fsspec.filesystem("weir", endpoint_url=fs.client.endpoint)


@local_and_remote
def test_awkward_keys_and_directory_markers(fs, root):
    def files(directory):
        return {f"{root}/{directory}/{key}": key.encode() for key in AWKWARD}

    fs.pipe(files("a"))
    fs.client.write(f"{root}/a/empty/".replace("/", "://", 1), b"")
    assert fs.find(root) == fs.find(root, maxdepth=9) == sorted(files("a"))
    assert sum(len(names) for _, _, names in fs.walk(root)) == len(AWKWARD)
    assert fs.cat(list(files("a"))) == files("a") and fs.cat(f"{root}/a/x[1]") == b"x[1]"
    fs.mv(f"{root}/a", f"{root}/b", recursive=True)
    assert fs.cat(root, recursive=True) == files("b") and fs.ls(f"{root}/b/empty") == [] and not fs.exists(f"{root}/a")
    fs.rm(f"{root}/b/x[1]")
    assert fs.glob(f"{root}/b/x*") == [f"{root}/b/x1"]
    with pytest.raises(OSError, match="not empty"):
        fs.rm(root)
    fs.rm(root, recursive=True)
    assert not fs.exists(root)


@pytest.mark.parametrize("keys", [("x//y", "x/y"), ("/a", "a"), ("./a", "a"), ("p", "p/q"), ("a", "d/../e")])
@pytest.mark.parametrize("root", ["s3/fsspec-remote"], indirect=True)
def test_keys_that_a_disk_cannot_hold(fs, root, tmp_path, keys):
    fs.pipe({f"{root}/a/{key}": key.encode() for key in keys})
    with pytest.raises((OSError, ValueError), match=f"{root}/a/{keys[1]}"):
        fs.get(f"{root}/a", str(tmp_path), recursive=True)
    assert not list(tmp_path.iterdir())
    fs.copy(f"{root}/a", f"{root}/b", recursive=True)
    fs.mv(f"{root}/b", f"{root}/c", recursive=True)
    assert fs.cat(root, recursive=True) == {f"{root}/{directory}/{key}": key.encode() for directory in "ac" for key in keys}


@local_and_remote
def test_the_content_of_a_marker_is_not_dropped(fs, root, tmp_path):
    uri, get = root.replace("/", "://", 1), functools.partial(fs.get, lpath=str(tmp_path), recursive=True)
    fs.client.write(f"{uri}/a/d/", b"content")
    for call in get, functools.partial(get, maxdepth=5), functools.partial(fs.cat, recursive=True):
        for path in "a", "a/d", "a/*":
            with pytest.raises(OSError, match="has content.*a/d/"):
                call(f"{root}/{path}")
    assert not list(tmp_path.iterdir()) and fs.find(root) == fs.ls(f"{root}/a/d") == []
    fs.copy(f"{root}/a", f"{root}/b", recursive=True)
    assert fs.client.read(f"{uri}/b/d/") == b"content"
    fs.pipe(f"{root}/a/d", b"hides the directory")
    with pytest.raises(OSError, match="has content"):
        fs.copy(f"{root}/a", f"{root}/c", recursive=True)
    fs.rm(root, recursive=True)
    assert not fs.exists(root)


def test_no_copy_overwrites_one_of_its_own_files(fs, root, tmp_path):
    fs.pipe(files := {f"{root}/f": b"1", f"{root}/z/f": b"2"})
    fs.get(list(files), local := [f"{tmp_path}/f", f"{tmp_path}/z/f"])
    for call, sources, to in (fs.get, [*files], tmp_path), (fs.put, local, root), (fs.copy, [*files], root), (fs.copy, root + "/", root):
        with pytest.raises(OSError, match="the same path"):
            call(sources, f"{to}/z/", recursive=True)
    assert fs.cat(root, recursive=True) == files


def test_a_move_deletes_only_what_it_has_copied(fs, root):
    fs.pipe(files := {f"{root}/a/x": b"1", f"{root}/a/a/x": b"2"})
    fs.mv(f"{root}/a/x", f"weir://{root}/a/x")
    fs.mv(f"{root}/a/x", f"{root}/a/")
    for call, destination in (fs.mv, f"{root}/a/a"), (fs.mv, "ais/missing/a"), (fs.copy, "ais/missing/a"):
        with pytest.raises(OSError):
            call(f"{root}/a/", destination, recursive=True)
    assert fs.cat(root, recursive=True) == files
    fs.mv(f"{root}/a/", f"{root}/b/", recursive=True, maxdepth=1)
    assert sorted(fs.cat(root, recursive=True).values()) == [b"1", b"2"]


def test_a_move_between_two_names_of_an_object_keeps_it(site, fs):
    fs.pipe("s3/fsspec-remote/same", b"1")
    for alias in "aws/fsspec-remote", "ais/" + site.bucket("backend_bck.name=fsspec-remote", "backend_bck.provider=aws"):
        fs.mv("s3/fsspec-remote/same", f"{alias}/same")
        assert fs.cat(f"{alias}/same") == b"1"


def test_a_move_takes_the_origins_current_version(fs, origin):
    for number in range(4):
        fs.pipe(path := f"s3/fsspec-remote/stale{number}", b"old")
        origin.make("fsspec-remote", f"stale{number}", 99)
        fs.mv(path, f"ais/data/moved{number}")
        assert fs.size(f"ais/data/moved{number}") == 99 and not fs.exists(path)


def test_a_move_keeps_a_source_that_was_replaced_meanwhile(fs, root, monkeypatch):
    fs.pipe(root, b"old")
    copy = fs.client.copy
    monkeypatch.setattr(fs.client, "copy", lambda *uris: (copy(*uris), fs.pipe(root, b"new"))[0])
    with pytest.raises(weir.ChangedError):
        fs.mv(root, root + "2")
    assert fs.cat(root) == b"new"


@pytest.mark.parametrize("error", [KeyboardInterrupt, ConnectionError])
def test_a_parallel_call_does_not_wait_for_hung_requests(fs, root, monkeypatch, error):
    def stat(_):
        if first.acquire(blocking=False):
            if error is ConnectionError:
                raise error
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        released.wait()

    first, released, handler = threading.Lock(), threading.Event(), signal.signal(signal.SIGINT, signal.default_int_handler)
    monkeypatch.setattr(fs.client, "stat", stat)
    with pytest.raises(error):
        fs.cat_ranges([f"{root}/{number}" for number in range(40)], -1, None)
    released.set()
    signal.signal(signal.SIGINT, handler)


def test_a_denial_is_no_missing_file(site, fs, root):
    fs.pipe({f"{root}/open/a": b"1", f"{root}/secret/a": b"2"})
    site.add("guest", "--read", f"{root}/open/".replace("/", "://", 1))
    guest = fsspec.filesystem("weir", credentials=site.credentials("guest"))
    assert guest.cat(f"{root}/open", recursive=True) == guest.cat(f"{root}/open/*") == {f"{root}/open/a": b"1"}
    for call in guest.exists, guest.isfile, guest.isdir, guest.find, guest.cat, guest.touch, guest.rm, lambda path: list(guest.walk(path)):
        with pytest.raises(PermissionError):
            call(f"{root}/secret/a")


def test_ranges_come_in_batches(site, fs, root):
    fs.pipe(files := {f"{root}/{number}": content(number, 100) for number in range(3)})
    bounds = [None, 0, 7, 100, 200, -1, -200]
    ranges = [(path, start, end) for path in files for start in bounds for end in bounds]
    before = site.requests("get")
    assert fs.cat_ranges(*zip(*ranges, strict=True)) == [files[path][start:end] for path, start, end in ranges]
    assert fs.cat([*files, f"{root}/missing"], on_error="omit") == files
    assert site.requests("get") - before <= 6
    assert [type(result) for result in fs.cat_ranges([f"{root}/missing", f"{root}/0"], -1, None)] == [FileNotFoundError, bytes]
    with pytest.raises(FileNotFoundError, match="missing"):
        fs.cat([*files, f"{root}/missing"])


@local_and_remote
def test_an_open_file_reads_one_version(fs, root):
    fs.pipe(root, b"old\n" * 9999)
    with fs.open(root, block_size=16) as file:
        assert file.readline() == b"old\n"
        saved = pickle.dumps(file)
        assert pickle.loads(saved).read() == b"old\n" * 9998
        fs.pipe(root, b"new\n" * 9999)
        for read in file.read, pickle.loads(saved).read, lambda: file.readinto(bytearray(9999)):
            with pytest.raises(weir.ChangedError):
                read()


def test_a_forked_child_reads_but_leaves_an_upload_to_its_parent(fs, root):
    def child():
        assert fs.cat(f"{root}/a") == reading.read() == b"1"
        with pytest.raises(OSError, match="another process"):
            writing.close()
        writing.discard()

    fs.pipe(f"{root}/a", b"1")
    with fs.open(f"{root}/a") as reading, fs.open(f"{root}/b", "wb") as writing:
        writing.write(LARGE)
        (process := multiprocessing.get_context("fork").Process(target=child)).start()
        process.join()
        assert process.exitcode == 0 and not fs.exists(f"{root}/b")
    assert fs.open(f"{root}/b").readinto(room := bytearray(len(LARGE) + 1)) == len(LARGE) and room[:-1] == LARGE


@pytest.mark.parametrize("compression", [None, "gzip"])
@pytest.mark.parametrize("mode, data", [("wb", b"new"), ("wt", "new")])
@pytest.mark.parametrize("by_url", [False, True])
def test_only_a_file_that_is_closed_without_an_error_appears(fs, root, monkeypatch, by_url, mode, data, compression):
    def opened():
        if by_url:
            return fsspec.open(f"weir://{root}", mode, compression, **fs.storage_options)
        return fs.open(root, mode, compression=compression)

    fs.pipe(root, b"old")
    for cause, raised in (KeyboardInterrupt, KeyboardInterrupt), (SystemExit, OSError):
        with pytest.raises(raised, match="not written"), opened() as file:
            file.write(data)
            raise cause
    reports = []
    monkeypatch.setattr("weir._losses._unclosed", set())
    monkeypatch.setattr("weir._losses._raise_on_return", lambda *_, is_seen: None)
    monkeypatch.setattr(sys, "unraisablehook", lambda report: reports.append(str(report.exc_value)))
    opened().__enter__().write(data)
    gc.collect()
    assert any("never closed" in report for report in reports) and fs.cat(root) == b"old"
    try:
        raise MemoryError
    except MemoryError:
        with opened() as file:
            file.write(data)
    assert (gzip.decompress if compression else bytes)(fs.cat(root)) == b"new"
    with pytest.raises(OSError, match="never closed"):
        fs.touch(root)


@pytest.mark.parametrize("code", ["json.dump(1, fs.open(path, 'w'))", "file = fs.open(path, 'wb')",
                                  "file = fs.open(path, 'wb'); import os; os.execlp('true', 'true')",
                                  "fsspec.filesystem('simplecache', fs=fs).open(path, 'wb').write(b'1')",
                                  "fsspec.filesystem('simplecache', fs=fs).open(path, 'w').write('1')",
                                  "file = fsspec.filesystem('filecache', fs=fs).open(path, 'wb')"])
def test_a_lost_file_fails_the_process(site, fs, root, code):
    start = f"import fsspec, json; path = {root!r}; fs = fsspec.filesystem('weir', credentials='{site.credentials('root')}'); "
    done = subprocess.run([sys.executable, "-c", start + code], capture_output=True, text=True)
    assert done.returncode == 1 and "never closed" in done.stderr and not fs.exists(root)


def test_a_dropped_file_fails_a_task_of_any_runner(fs, root, monkeypatch):
    monkeypatch.setattr("weir._losses._unclosed", set())
    monkeypatch.setattr(sys, "unraisablehook", id)
    with ThreadPoolExecutor(1) as runner:
        assert "never closed" in str(runner.submit(lambda: fs.open(root, "w").write("lost")).exception())
        runner.submit(fs.touch, root).result()


def test_a_dropped_file_ends_no_event_loop(fs, root, monkeypatch):
    async def fail():
        file = fs.open(root, "w")
        file.write(1 / 0)

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        asyncio.ensure_future(fail())
        await asyncio.sleep(0.01)
        with pytest.raises(OSError, match="never closed"):
            fs.touch(root)

    monkeypatch.setattr("weir._losses._unclosed", set())
    monkeypatch.setattr(sys, "unraisablehook", id)
    asyncio.run(main())


CONSUMER = """
import asyncio, contextlib, fsspec, sys
fs = fsspec.filesystem('weir', credentials=sys.argv[1])
async def consume():
    with fs.open(sys.argv[2], 'w'): await asyncio.Queue().get()
async def main():
    task = asyncio.create_task(consume())
    await asyncio.sleep(0)
    """


@pytest.mark.parametrize("code, status", [("task.cancel(); await asyncio.gather(task, return_exceptions=True)", 1), ("pass", 1),
                                          ("with contextlib.suppress(TimeoutError): await asyncio.wait_for(task, 0)", 1),
                                          ("task.cancel(); await asyncio.wait([task]); fs.touch(sys.argv[2])", 0)])
def test_the_file_of_a_cancelled_task_fails_the_process(site, root, code, status):
    command = [sys.executable, "-c", f"{CONSUMER}{code}\nasyncio.run(main())", site.credentials("root"), root]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == status and "its task was cancelled" in done.stderr


WORKERS = """
import asyncio, atexit, concurrent.futures, fsspec, multiprocessing, os, sys, threading
def opened(): return fsspec.filesystem('weir', credentials=sys.argv[1]).open(sys.argv[2], 'w')
def drop(): file = opened(); file.write('1')
def keep(): sys.kept = opened()
def close(): opened().close()
def close_later(): threading.Thread(target=lambda file: (threading.main_thread().join(), file.close()), args=[opened()]).start()
def process(work, *args, method='fork'):
    (worker := multiprocessing.get_context(method).Process(target=work, args=args)).start()
    worker.join()
    return worker.exitcode
def keep_in_thread(): concurrent.futures.ThreadPoolExecutor().submit(keep).result()
def keep_until_killed(): keep(); os.kill(os.getpid(), 9)
def close_kept(): sys.kept.close()
def close_after_message():
    with opened(): multiprocessing.SimpleQueue().put(1)
def lines():
    with opened(): yield
async def consume():
    with opened(): await asyncio.Queue().get()
async def leave(): await asyncio.wait([asyncio.create_task(consume())], timeout=0)
def cancel(): asyncio.run(leave())
def retry(): cancel(); close()
def cached():
    with fsspec.open_files([f'simplecache::weir://{sys.argv[2]}'], 'wb', weir={'credentials': sys.argv[1]}): pass
    with fsspec.open(f'simplecache::weir://{sys.argv[2]}', 'w', weir={'credentials': sys.argv[1]}): pass
def abandon(): next(lines())
def pool(work, method='fork', initializer=None):
    with multiprocessing.get_context(method).Pool(1, initializer) as workers: workers.apply(work)
def executor(*tasks, method='fork', initializer=None):
    with concurrent.futures.ProcessPoolExecutor(1, multiprocessing.get_context(method), initializer) as workers:
        for task in tasks: workers.submit(task).result()
if __name__ == '__main__': """
LOSING = ["sys.exit(process(keep))", "sys.exit(process(drop, method='forkserver'))", "pool(drop)", "keep(); os._exit(0)",
          "executor(drop)", "import weir; pool(keep)", "import weir; pool(keep, 'spawn')", "import weir; process(pool, keep)",
          "import weir; process(pool, keep, method='spawn')", "pool(keep)", "pool(int, 'spawn', keep)", "pool(int, initializer=drop)",
          "pool(keep_in_thread)", "executor(keep, method='spawn')", "executor(int, initializer=keep)", "pool(abandon)",
          "executor(cancel)", "import weir; process(cancel)"]
CLOSING = ["import weir; pool(close)", "import weir; sys.exit(process(close_later))", "import weir; process(keep_until_killed); close()",
           "pool(close_after_message)", "executor(close_kept, close, initializer=keep)", "pool(retry)", "executor(cached)",
           "import weir; executor(keep, close_kept)", "import weir; executor(keep, close_kept, method='spawn')",
           "atexit.register(lambda: sys.kept.close()); keep(); sys.exit(process(int))"]


@pytest.mark.parametrize("code", LOSING + CLOSING)
def test_a_file_that_a_worker_loses_fails_the_program(site, fs, root, tmp_path, code):
    (program := tmp_path / "program.py").write_text(WORKERS + code)
    done = subprocess.run([sys.executable, program, site.credentials("root"), root], capture_output=True, text=True, timeout=120)
    for note in Path("/dev/shm").glob("weir-unclosed-*"):
        with contextlib.suppress(FileNotFoundError):
            if note.readlink().name == Path(root).name:
                note.unlink()
    is_lost = code in LOSING
    assert (done.returncode, "never closed" in done.stderr, fs.exists(root)) == (is_lost, is_lost, not is_lost), done.stderr


@pytest.mark.parametrize("cache", ["simplecache", "filecache"])
@pytest.mark.parametrize("mode, data", [("wb", b"new"), ("w", "new")])
def test_a_local_cache_publishes_only_whole_files(fs, root, cache, mode, data):
    def cached():
        return fsspec.filesystem(cache, fs=fs, skip_instance_cache=True)

    fs.pipe(root, b"old")
    with pytest.raises(KeyError), cached().open(root, mode) as file:
        file.write(data)
        raise KeyError
    with pytest.raises(FileExistsError), cached().open(root, mode.replace("w", "x")):
        pass
    urls = [f"{cache}::weir://{root}{suffix}" for suffix in ("", "-2")]
    with pytest.raises(KeyError), fsspec.open_files(urls, mode, weir=fs.storage_options) as files:
        for file in files:
            file.write(data * 10_000)
        raise KeyError
    with pytest.raises(FileExistsError), fsspec.open_files(urls[:1], mode.replace("w", "x"), weir=fs.storage_options):
        pass
    assert not fs.exists(root + "-2")
    with pytest.raises(OSError, match="before it was closed"), (one := cached()).transaction:
        (file := one.open(root, mode)).write(data)
    assert fs.cat(root) == b"old"
    with fsspec.open_files([f"{cache}::weir://{root}"], mode, weir=fs.storage_options) as [file]:
        file.write(data)
    assert fs.cat(root) == b"new"


@pytest.mark.parametrize("cache", ["", "simplecache::", "filecache::"])
def test_a_local_cache_changes_no_outcome_of_a_write(fs, root, cache):
    url, options = f"{cache}weir://{root}", {"weir": fs.storage_options} if cache else fs.storage_options
    front = fsspec.url_to_fs(url, **options)[0]

    def content():
        assert front.cat(root) == fs.cat(root)
        return fs.cat(root)

    with pytest.raises(FileNotFoundError), front.transaction:
        front.touch("ais/absent/a")
    with front.open(root, "wb") as last, front.open(root, "wb") as first:
        first.write(b"longer")
        last.write(b"OLD")
    with front.open(root) as source, front.open(root, "wb") as target:
        target.write(source.read().lower())
    with pytest.raises(KeyError), front.transaction:
        with fsspec.open_files([url], "wb", **options) as [file]:
            file.write(b"aborted")
        raise KeyError
    with pytest.raises(KeyError), front.transaction, fsspec.open_files([url, url + "-2"], "wb", **options) as files:
        raise KeyError
    assert content() == b"old" and all(file.closed for file in files)
    with front.transaction, fsspec.open_files([url], "wt", compression="gzip", encoding="utf-16", **options) as [file]:
        file.write("new")
    assert gzip.decompress(content()).decode("utf-16") == "new"
    with fsspec.open(url, "wb", **options) as file:
        io.TextIOWrapper(file).write("wrapped")
    for mode in "ab", "r+b":
        with pytest.raises(NotImplementedError, match="as a whole"):
            front.open(root, mode)
    with pytest.raises(NotImplementedError, match="as a whole"), fsspec.open_files([url], "a", **options):
        pass
    assert content() == b"wrapped" and not (cache and list(Path(front.storage[-1]).glob(".weir-*")))


@pytest.fixture(params=["simplecache", "filecache"])
def cache_over(request, tmp_path):
    yield lambda fs, **options: fsspec.filesystem(request.param, fs=fs, cache_storage=str(tmp_path), skip_instance_cache=True, **options)
    assert not list(tmp_path.glob(".weir-*"))


def test_a_cache_publishes_a_file_only_at_its_commit(fs, root, cache_over):
    fs.pipe(root, b"old")
    with (cache := cache_over(fs)).transaction:
        cache.pipe(root, b"new")
        assert fs.cat_file(root) == cache_over(fs).cat(root) == b"old"
    assert fs.cat(root) == cache.cat(root) == b"new"
    with cache.open(root, "wb", autocommit=False) as file:
        file.write(b"discarded")
    file.discard()
    with pytest.raises(FileExistsError):
        cache.pipe_file(root, b"second", mode="create")
    with cache.open(root, "wb") as file, contextlib.suppress(KeyError), io.TextIOWrapper(file) as text:
        text.write("half")
        raise KeyError
    parent, name = root.rsplit("/", 1)
    below = cache_over(fsspec.filesystem("dir", path=parent, fs=fs))
    with pytest.raises(KeyError), below.open(name, "wb") as file:
        file.write(b"half")
        raise KeyError
    assert fs.cat(root) == b"new"
    below.pipe(name, b"below")
    assert fs.cat(root) == b"below"


def local_file(directory):
    (directory / "local").write_text("new")
    return str(directory / "local")


WRITES = {
    "write_text": lambda cache, path, _: cache.write_text(path, "new"),
    "write_bytes": lambda cache, path, _: cache.write_bytes(path, b"new"),
    "touch": lambda cache, path, _: cache.touch(path),
    "put": lambda cache, path, directory: cache.put(local_file(directory), path),
    "put_file": lambda cache, path, directory: cache.put_file(local_file(directory), path),
}


@pytest.mark.parametrize("chain", ["plain", "dir", "cache"])
def test_a_cache_sees_each_of_its_own_changes(fs, root, cache_over, tmp_path, chain):
    below = {"plain": fs, "dir": fsspec.filesystem("dir", path=root, fs=fs),
             "cache": fsspec.filesystem("filecache", fs=fs, cache_storage=str(tmp_path / "inner"))}[chain]
    cache, top = cache_over(below), "" if chain == "dir" else root + "/"
    a, b, c = (top + name for name in ("d/a", "d/b", "e/a"))

    def read(*paths):
        contents = []
        for path in paths:
            with contextlib.suppress(FileNotFoundError), cache.open(path) as file:
                contents.append(file.read())
        return contents

    for name, write in WRITES.items():
        cache.pipe(a, b"old")
        assert read(a) == [b"old"]
        with pytest.raises(KeyError), cache.transaction:
            write(cache, a, tmp_path)
            raise KeyError
        assert fs.cat(f"{root}/d/a") == b"old", name
        for scope in contextlib.nullcontext, lambda: cache.transaction:
            cache.pipe(a, b"old")
            assert read(a) == [b"old"]
            with scope():
                write(cache, a, tmp_path)
            assert read(a) == [b"" if name == "touch" else b"new"], name
    for change, expected in [
        (lambda: cache.cp(a, b), "aac"), (lambda: cache.cp_file(c, a), "cbc"), (lambda: cache.mv(a, b), "ac"),
        (lambda: cache.rm_file(b), "ac"), (lambda: cache.rm(top + "d", recursive=True), "c"),
        (lambda: cache.rename(top + "d/*", top + "e/"), "a"), (lambda: cache.get_mapper(top + "d").delitems(["a", "b"]), "c"),
    ]:
        cache.pipe({a: b"a", b: b"b", c: b"c"})
        assert read(a, b, c) == [b"a", b"b", b"c"]
        change()
        assert b"".join(read(a, b, c)).decode() == expected


def test_a_block_cache_never_mixes_two_versions(fs, root, tmp_path):
    cache = fsspec.filesystem("blockcache", fs=fs, cache_storage=str(tmp_path))
    cache.pipe(root, b"1" * 30000)
    with cache.open(root, block_size=8192) as file:
        assert file.read(1) == b"1"
        cache.pipe(root, packed := gzip.compress(b"2" * 30000, 0))
        with pytest.raises(weir.ChangedError):
            file.read()
    assert cache.cat_file(root) == packed
    with fsspec.filesystem("blockcache", fs=fs, cache_storage=str(tmp_path), compression="gzip").open(root) as file:
        assert file.read() == b"2" * 30000


@pytest.mark.parametrize("compression", [None, "gzip"])
def test_a_download_does_not_outlive_a_change_beside_it(fs, root, cache_over, monkeypatch, compression):
    def fetch_and_replace(file, start, end):
        data = fetch(file, start, end)
        cache.pipe(root, encode(b"new"))
        return data

    cache, fetch, encode = cache_over(fs, compression=compression), WeirFile._fetch_range, gzip.compress if compression else bytes
    fs.pipe(root, encode(b"old"))
    with monkeypatch.context() as patch, pytest.raises(weir.ChangedError):
        patch.setattr(WeirFile, "_fetch_range", fetch_and_replace)
        cache.cat_file(root)
    assert cache.cat_file(root) == b"new"


def test_a_directory_leaves_nothing_in_a_cache(fs, root, cache_over):
    (cache := cache_over(cache_over(fs))).pipe(f"{root}/a", b"a")
    assert cache.cat([f"{root}/*"]) == {f"{root}/a": b"a"}
    with pytest.raises(IsADirectoryError):
        cache.cat(root, recursive=True)
    cache.pipe(root, b"file")
    assert cache.cat(root) == b"file"


@pytest.mark.parametrize("protocol", ["simplecache", "filecache", "blockcache"])
def test_a_cache_takes_no_denial_for_a_missing_file(site, fs, root, tmp_path, protocol):
    fs.pipe({f"{root}/open/a": b"1", f"{root}/secret/a": b"2"})
    site.add(protocol, "--read", f"{root}/open/".replace("/", "://", 1))
    cache = fsspec.filesystem(protocol, fs=fsspec.filesystem("weir", credentials=site.credentials(protocol)), cache_storage=str(tmp_path))
    for call, expected in (cache.exists, [True, True, False]), (cache.isfile, [False, True, False]), (cache.isdir, [True, False, False]):
        assert [call(f"{root}/open{name}") for name in ("", "/a", "/b")] == expected
        with pytest.raises(PermissionError):
            call(f"{root}/secret/a")


def test_a_transaction_holds_above_a_directory(fs, root, cache_over):
    for below in fs, cache_over(fs):
        top = fsspec.filesystem("dir", path=root, fs=below, skip_instance_cache=True)
        top.start_transaction()
        top.pipe("a", b"old")
        top.end_transaction()
        with pytest.raises(NotImplementedError), top.transaction:
            top.write_text("a", "new")
            top.pipe("b", b"new")
            top.touch("b", truncate=False)
        assert fs.cat(root, recursive=True) == {f"{root}/a": b"old"}


def test_a_cached_file_can_seek_or_compress(fs, root, cache_over):
    cache = cache_over(fs)
    with cache.open(root, "w+b") as file:
        file.write(b"....body, rest")
        file.seek(0)
        file.write(b"head")
        assert (file.read(4), file.truncate(), file.tell()) == (b"body", 8, 8)
        subprocess.run(["printf", "+fd"], stdout=file, check=True)
        with open(file.name, "ab") as by_name:
            by_name.write(LARGE)
    assert fs.cat(root) == b"headbody+fd" + LARGE
    for mode, data in ("wb", b"binary"), ("wt", "text"):
        with cache.open(root, mode, compression="gzip") as file:
            file.write(data)
            assert not file.seekable()
        assert gzip.decompress(fs.cat(root)) == (data.encode() if "t" in mode else data)


def read_all(cache, path):
    with fsspec.core.OpenFiles([fsspec.core.OpenFile(cache, path)], fs=cache) as [file]:
        return file.read()


@pytest.mark.parametrize("read, compression", [
    (read_all, None), (lambda cache, path: cache.cat(path), None),
    (lambda cache, path: cache.cat_ranges([path], [0], [None], on_error="raise")[0], None),
    (lambda cache, path: cache.cat_file(path), None), (lambda cache, path: cache.cat_file(path), "gzip"),
])
def test_an_interrupted_download_leaves_no_cached_copy(fs, root, cache_over, monkeypatch, read, compression):
    def store(data):
        fs.pipe(root, gzip.compress(data, 0) if compression else data)

    def fetch_first_block(file, start, end):
        if start:
            raise KeyboardInterrupt
        return fetch(file, start, end)

    cache, fetch = cache_over(fs, compression=compression, check_files=True), WeirFile._fetch_range
    if cache.protocol == "filecache":
        store(b"expired")
        assert read(cache, root) == b"expired"
    store(LARGE)
    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(WeirFile, "_fetch_range", fetch_first_block)
        read(cache, root)
    assert read(cache, root) == LARGE


def test_get_writes_into_a_file_that_its_caller_holds(fs, root, tmp_path):
    fs.pipe(root, b"data")
    with open(tmp_path / "held", "w+b") as held:
        fs.get(root, held.name)
        assert held.read() == b"data"


def test_a_failed_part_fails_all_later_calls(site, fs):
    file = fs.open("ais/later/a", "wb")
    with pytest.raises(FileNotFoundError):
        file.write(LARGE)
    site.weir("create", "ais://later")
    for call in lambda: file.write(b"rest"), file.close:
        with pytest.raises(OSError, match="not written"):
            call()
    assert fs.ls("ais/later") == []


@pytest.mark.parametrize("size", [1, len(LARGE)])
def test_the_loser_of_an_exclusive_write_leaves_nothing(site, fs, root, size):
    with pytest.raises(FileExistsError), fs.open(root, "xb") as file:
        file.write(LARGE[:size])
        fs.pipe(root, b"first")
    assert fs.cat(root) == b"first" and b"<Upload>" not in site.must("GET", "/s3/data?uploads").body


def test_transactions(fs, root):
    with pytest.raises(KeyError), fs.transaction:
        fs.pipe(root, b"1")
        raise KeyError
    with fs.transaction:
        fs.pipe(root, b"2")
        assert not fs.exists(root)
    assert fs.cat(root) == b"2"
