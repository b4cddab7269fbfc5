"""The fsspec file system against three hosts with HTTPS and keys."""

import functools
import gc
import gzip
import inspect
import multiprocessing
import pickle
import signal
import subprocess
import sys
import tarfile
import threading
import uuid

import fsspec
import pytest
import weir
from harness.data import content
from harness.mount_site import Site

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


@local_and_remote
def test_removing_a_missing_key_is_no_error_as_on_s3fs(fs, root):
    fs.pipe(f"{root}/a", b"a")
    fs.rm([f"{root}/a", f"{root}/b"]), fs.rm_file(f"{root}/a")
    assert not fs.exists(f"{root}/a")
    for remove in fs.rm, fs.rm_file:
        pytest.raises(FileNotFoundError, remove, "ais/missing/a")
    pytest.raises(KeyError, fs.get_mapper(root).__delitem__, "a")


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
        writing.__del__()
        with pytest.raises(OSError, match="only the process"):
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
@pytest.mark.parametrize("mode, data", [("wb", b"new"), ("wt", "new"), ("a", "new")])
def test_an_exception_in_its_own_block_discards_a_file(fs, root, caplog, mode, data, compression):
    fs.pipe(root, b"")
    for error in KeyError, KeyboardInterrupt, SystemExit:
        with pytest.raises(error), fs.open(root, mode, compression=compression) as file:
            file.write(data)
            raise error
        assert f"{root} was not written, because {error.__name__}" in caplog.messages[-1]
    with pytest.raises(LookupError):
        fs.open(root, "w", encoding="unknown")
    del file
    gc.collect()
    assert fs.cat(root) == b""
    with fs.open(root, mode, compression=compression) as file:
        file.write(data)
    assert (gzip.decompress if compression else bytes)(fs.cat(root)) == b"new" and len(caplog.messages) == 3


# Each of these programs stores `new` at its `path`, as it does on s3fs.
WRITERS = {
    "dropped": "fs.open(path, 'w').write('new')",
    "in a cycle": "cycle = [fs.open(path, 'w')]; cycle[0].write('new'); cycle.append(cycle); del cycle; gc.collect()",
    "left to the exit": "file = fs.open(path, 'w'); file.write('new')",
    "left in a module": "sys.kept = fs.open(path, 'a'); sys.kept.write('new')",
    "left.gz": "file = fs.open(path, 'wt', compression='infer'); file.write('new')",
    "wrapped.gz": "with gzip.open(fs.open(path, 'wb'), 'wt') as file: file.write('new')",
    "wrapped.tar": "with tarfile.open(fileobj=fs.open(path, 'wb'), mode='w') as tar: tar.addfile(tarfile.TarInfo('new'))",
    "wrapped.zip": "with zipfile.ZipFile(fs.open(path, 'wb'), 'w') as archive: archive.writestr('a', 'new')",
    "except": "file = fs.open(path, 'w')\ntry: file.write('new'); 1 / 0\nexcept Exception: file.close()",
    "finally": "with suppress(SystemExit), closing(fs.open(path, 'w')) as file: file.write('new'); sys.exit(0)",
    "by URL": "with suppress(EOFError), fsspec.open('weir://' + path, 'w', **fs.storage_options) as f: f.write('new'); raise EOFError",
    "atexit": "file = fs.open(path, 'w'); atexit.register(file.close); file.write('new')",
    "generator": "def sink():\n with closing(fs.open(path, 'w')) as f:\n  while True: f.write((yield))\n"
                 "lines = sink(); next(lines); lines.send('new'); lines.close()",
    "retried": "for text in 'half', 'new': file = fs.open(path, 'w'); file.write(text)\nfile.close()",
    "left with options": "sys.typed = fs.open(path, 'w', ContentType='text/plain'); sys.typed.write('new')",
    "forced": "file = fs.open(path, 'wb'); file.write(b'new'); file.flush(force=True); assert fs.exists(file.path); file.close()",
    "probed": "with fs.open(path, 'wb') as file:\n with suppress(TypeError): file.write('')\n file.write(b'new')",
    "unclosed in a transaction": "with fs.transaction: fs.open(path, 'w').write('new')",
    "retried in a transaction": "with fs.transaction:\n with suppress(EOFError), fs.open(path, 'w'): raise EOFError\n"
                                " fs.pipe(path, b'new')",
    "across tasks": "with multiprocessing.get_context('fork').Pool(1) as pool:\n"
                    " for task in f'sys.log = fs.open({path!r}, \"w\")', 'sys.log.write(\"new\")', 'sys.log.close()':\n"
                    "  pool.apply(run, [task])",
}
RUN_WRITERS = """
import atexit, fsspec, gc, gzip, multiprocessing, sys, tarfile, zipfile
from contextlib import closing, suppress
fs, scopes = fsspec.filesystem('weir', credentials=sys.argv[1]), []
def run(code, **names):
    scopes.append(globals() | names)
    exec(code, scopes[-1])
for name, code in {writers!r}.items():
    run(code, path=sys.argv[2] + '/' + name)
"""


@pytest.fixture(scope="module")
def written(site):
    """One process runs all writers, because starting Python takes longer than any of them."""
    command = [sys.executable, "-c", RUN_WRITERS.format(writers=WRITERS), site.credentials("root"), "ais/data/written"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and all("retried in a transaction" in line for line in done.stderr.splitlines()), done.stderr
    return "ais/data/written"


@pytest.mark.parametrize("name", WRITERS)
def test_any_close_stores_a_file(fs, written, name):
    with fs.open(f"{written}/{name}", compression="infer") as file:
        assert (tarfile.open(fileobj=file).getnames()[0].encode() if name.endswith(".tar") else file.read()) == b"new"


@local_and_remote
def test_appends(site, fs, root):
    fs.open(root, "ab").close()
    assert fs.cat(root) == b""
    for mode, data in ("a", "one"), ("ab", b""), ("ab", LARGE):
        with fs.open(root, mode) as file:
            file.write(data)
    with pytest.raises(KeyError), fs.open(root, "ab") as file:
        assert file.tell() == 3 + len(LARGE)
        file.write(LARGE)
        raise KeyError
    with fs.transaction:
        for text in "two", "three":
            with fs.open(root, "a") as file:
                file.write(text)
        assert fs.size(root) == 3 + len(LARGE)
    assert fs.cat(root) == b"one" + LARGE + b"twothree"
    assert b"<Upload>" not in site.must("GET", f"/s3/{root.split('/')[1]}?uploads").body


def test_an_append_starts_from_the_origins_current_version(fs, origin):
    fs.pipe(path := "s3/fsspec-remote/log", b"old")
    origin.make("fsspec-remote", "log", 99)
    with fs.open(path, "ab") as file:
        file.write(b"new")
    assert fs.size(path) == 102 and fs.cat(path).endswith(b"new")


UNPATCHED = """
import asyncio, concurrent.futures.process, inspect, multiprocessing.pool, multiprocessing.util, os, pickle, sys
import fsspec.implementations.cached, fsspec.implementations.dirfs, fsspec.mapping

def attributes():
    found = {('config', name): value for name, value in multiprocessing.current_process()._config.items()}
    found['trace', ''], found['profile', ''] = sys.gettrace(), sys.getprofile()
    for module in modules:
        for owner in module, *filter(inspect.isclass, list(vars(module).values())):
            found |= {(owner, name): value for name, value in vars(owner).items() if not inspect.ismodule(value)}
    return found

roots = 'os', 'sys', 'multiprocessing', 'asyncio', 'concurrent', 'threading', 'fsspec'
modules = [module for name, module in sys.modules.items() if name.split('.')[0] in roots]
before = attributes()
import weir
weir.Client(credentials=sys.argv[1]).buckets()
fs = fsspec.filesystem('weir', credentials=sys.argv[1])
with fs.transaction, fs.open(sys.argv[2] + '/a', 'w') as file:
    file.write('1')
fs.open(sys.argv[2] + '/a', 'a').write('2')
assert pickle.loads(pickle.dumps(fs.get_mapper(sys.argv[2])))['a'] == b'12'
after = attributes()
print([key for key in before.keys() | after.keys() if before.get(key, 0) is not after.get(key, 0)])
"""


def test_weir_changes_nothing_outside_its_own_classes(site, root):
    done = subprocess.run([sys.executable, "-c", UNPATCHED, site.credentials("root"), root], capture_output=True, text=True, timeout=120)
    assert done.stdout == "[]\n", done.stdout + done.stderr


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
    for call in lambda: file.write(b"rest"), file.flush, file.commit, file.close:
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


def test_every_method_refuses_an_unknown_keyword(fs, root, tmp_path):
    fs.pipe(files := {f"{root}/a": b"1"})
    (local := tmp_path / "a").write_bytes(b"2")
    methods = [name for name, _ in inspect.getmembers(type(fs), callable) if not name.startswith("_") and name != "transaction_type"]
    assert {"find", "mkdir", "pipe", "walk"} < set(methods)
    for path in f"{root}/a", f"{root}/*", f"{root}/missing", root:
        paths = dict.fromkeys(["path", "rpath", "path1", "fn"], path) | {"paths": [path], "path2": f"{root}/b", "lpath": str(local)}
        values = paths | {"value": b"3", "starts": 0, "ends": 1, "offset": 0, "length": 1, "blob": "{}", "dct": {}}
        for name in methods:
            method = getattr(fs, name)
            arguments = {key: values[key] for key in inspect.signature(method).parameters if key in values}
            with pytest.raises(NotImplementedError if name == "sign" else TypeError, match=None if name == "sign" else "surprise"):
                method(**arguments, surprise=None)
    for mode in "r", "wb", "x", "ab":
        with pytest.raises(TypeError, match="surprise"):
            fs.open(f"{root}/a", mode, surprise=None)
    assert fs.cat(root, recursive=True) == files and local.read_bytes() == b"2"


def test_an_option_that_cannot_take_effect_raises(fs, root):
    fs.pipe(files := {(a := f"{root}/a"): b"1"})
    encrypting = fsspec.filesystem("weir", **fs.storage_options, s3_additional_kwargs={"ServerSideEncryption": "aws:kms"})
    for error, text, call in [
        (TypeError, "IfMatch", lambda: fs.open(a, IfMatch='"1"')),
        (TypeError, "IfMatch", lambda: fs.pipe(a, b"2", IfMatch=None)),
        (TypeError, "version_id", lambda: fs.pipe(a, b"2", version_id="1")),
        (TypeError, "SSECustomerKey", lambda: fsspec.filesystem("weir", s3_additional_kwargs={"SSECustomerKey": "k"})),
        (ValueError, "IfMatch", lambda: fs.pipe(a, b"2", IfMatch="")),
        (ValueError, "IfNoneMatch", lambda: fs.open(a, "xb", IfNoneMatch='"1"')),
        (ValueError, "'append'", lambda: fs.pipe(a, b"2", mode="append")),
        (ValueError, "ASCII", lambda: fs.pipe(a, b"2", Metadata={"city": "Zürich"})),
        (ValueError, "HTTP header", lambda: fs.pipe(a, b"2", Metadata={"two words": "1"})),
        (ValueError, "text mode", lambda: fs.open(a, "wb", encoding="utf-16")),
        (ValueError, "MetadataDirective", lambda: fs.mv(a, f"{root}/b", ContentType="text/csv")),
        (ValueError, "TaggingDirective", lambda: fs.copy(a, f"{root}/b", Tagging="a=1")),
        (NotImplementedError, "append", lambda: encrypting.open(a, "ab")),
        (NotImplementedError, "max_gap", lambda: fs.cat_ranges([a], 0, 1, max_gap=9)),
        (NotImplementedError, "700", lambda: fs.mkdir(root, mode=0o700)),
        (OSError, "NotImplemented.*KMS", lambda: encrypting.pipe(a, b"2")),
        (FileNotFoundError, "versionId=1", lambda: fs.cat(a, version_id="1")),
        (FileNotFoundError, "ais://missing", lambda: encrypting.pipe("ais/missing/a", b"2")),
        (weir.ChangedError, "expected 2 bytes", lambda: fs.open(a, size=2)),
    ]:
        with pytest.raises(error, match=text):
            call()
    assert fs.cat(root, recursive=True) == files


def test_the_defaults_that_libraries_spell_out(fs, root):
    """TensorBoard passes `encoding=None` in binary modes, and universal_pathlib the `mode` of a directory."""
    fs.mkdir(root, create_parents=False, mode=0o777)
    with fs.open(f"{root}/a", "ab", encoding=None, cache_type="none") as file:
        file.write(b"1")
    assert fs.open(f"{root}/a", "rb", encoding=None, size=1).read() == b"1"
    assert fs.ls(root, False, refresh=True) == fs.expand_path(root, recursive=True, withdirs=False) == [f"{root}/a"]
    assert fs.expand_path(f"{root}/*", assume_literal=True) == [f"{root}/*"]


@local_and_remote
def test_find_selects_by_its_prefix(fs, root):
    fs.pipe({f"{root}/{key}": b"" for key in (".hidden", "model", "sub/other", "sub/tmp-3", "tmp-1", "tmp-2/a")})
    for options, expected in [
        ({"prefix": "tmp-"}, ["tmp-1", "tmp-2/a"]),
        ({"prefix": "tmp-", "withdirs": True}, ["tmp-1", "tmp-2", "tmp-2/a"]),
        ({"prefix": "tmp-", "maxdepth": 1}, ["tmp-1"]),
        ({"prefix": "sub/t", "withdirs": True}, ["sub/tmp-3"]),
        ({"prefix": "sub/t", "maxdepth": 2}, ["sub/tmp-3"]),
        ({"prefix": "."}, [".hidden"]),
        ({"prefix": "*"}, []),
    ]:
        assert fs.find(root, **options) == [f"{root}/{key}" for key in expected], options
    assert fs.find(f"{root}/model", prefix="tmp-") == []


@pytest.mark.parametrize("size", [0, len(LARGE)])
def test_conditions_content_types_and_metadata(site, fs, root, size):
    fs.pipe(path := f"{root}/a b+ü", b"first")
    etag = fs.info(path)["ETag"]
    for error, condition in (weir.ChangedError, {"IfMatch": '"other"'}), (FileExistsError, {"IfNoneMatch": "*"}):
        with pytest.raises(error, match="PreconditionFailed"):
            fs.pipe(path, LARGE[:size], **condition)
    assert fs.cat(path) == b"first" and b"<Upload>" not in site.must("GET", "/s3/data?uploads").body
    fs.pipe(path, LARGE[:size], IfMatch=etag, ContentType="text/csv", Metadata={"Run_id": "a  b", "empty": ""})
    assert fs.cat(path) == LARGE[:size] and fs.metadata(path) == {"run-id": "a  b", "empty": ""}
    assert fs.info(path, version_id="null")["ContentType"] == "text/csv"


def test_the_options_of_a_copy(fs, root):
    fs.pipe(files := {(a := f"{root}/d/a b+ü"): b"a", (b := f"{root}/b"): b"b"})
    for call in fs.copy, fs.mv:
        for condition in {"IfNoneMatch": "*"}, {"IfMatch": '"other"'}, {"CopySourceIfMatch": '"other"'}:
            with pytest.raises(FileExistsError if "IfNoneMatch" in condition else weir.ChangedError):
                call(a, b, **condition)
    assert fs.cat(root, recursive=True) == files
    fs.mv(f"{root}/d", f"{root}/e", recursive=True, Metadata={"moved": "1"}, MetadataDirective="REPLACE")
    assert fs.metadata(f"{root}/e/a b+ü") == {"moved": "1"} and not fs.exists(a)


def test_an_option_never_reaches_another_bucket_of_the_same_name(site, fs, origin):
    site.weir("create", "ais://twin")
    origin.make("twin", "other", 1)
    site.add("twins", "--write", "ais://twin/in/", "--write", "s3://twin/in/")
    for front in fs, fsspec.filesystem("weir", credentials=site.credentials("twins")):
        with pytest.raises(NotImplementedError, match="S3 API"):
            front.pipe("s3/twin/in/a", b"1", ContentType="text/csv")
    assert fs.find("ais/twin") == []


def test_options_need_only_the_permission_for_their_prefix(site, fs, root):
    site.add("typist", "--write", f"{root}/".replace("/", "://", 1))
    by_key = fsspec.filesystem("weir", credentials=site.credentials("typist"))
    by_token = fsspec.filesystem("weir", credentials=site.credentials("typist"), token=site.tokens["typist"])
    for name, front in ("key", by_key), ("token", by_token):
        front.pipe(f"{root}/{name}", b"1", Metadata={"by": name})
        assert fs.metadata(f"{root}/{name}") == {"by": name}
        with pytest.raises(PermissionError):
            front.pipe(f"{root}-other", b"1", Metadata={"by": name})
