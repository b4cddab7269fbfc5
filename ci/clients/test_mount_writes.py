"""Writing through `weir mount`. The objects are checked by S3, and random calls against a local directory."""

import concurrent.futures
import errno
import itertools
import mmap
import os
import random
import shutil
import subprocess
import sys
import threading

import pytest
from harness import data, disks
from harness.data import MIB, SHORT
from harness.losses import until
from harness.minio import minio
from harness.mount import error, needs_fuse, needs_passthrough
from harness.mount_site import Site
from harness.node import ORIGIN_KEYS, ROOT
from harness.programs import aws, program
from harness.wire import once

pytestmark = needs_fuse


@pytest.fixture(scope="module")
def site(scratch):
    with minio(scratch) as url, Site(scratch("site"), hosts=2, origins=[url]) as made:
        made.minio = url
        yield made


def new_bucket(site, kind):
    """The URI of an empty bucket, and its name in S3."""
    if kind != "remote":
        name = site.bucket(*(["ec.enabled=true", "ec.objsize_limit=-1", "ec.parity_slices=1"] if kind == "protected" else []))
        return f"ais://{name}", name
    site.count += 1
    aws(site.minio, "s3", "mb", f"s3://far{site.count}", key=ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], secret=ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"])
    return f"s3://far{site.count}", f"far{site.count}"


class Written:
    """A writable mount, and its bucket as S3 shows it."""

    def __init__(self, site, mount, bucket):
        self.site, self.mount, self.bucket, self.s3 = site, mount, bucket, site.s3()

    def __truediv__(self, name):
        return self.mount / name

    def get(self, name):
        answer = self.site.ask("root", "GET", f"/s3/{self.bucket}/{name}")
        assert answer.status in (200, 404), answer
        return answer.body if answer.status == 200 else None

    def put(self, name, content):
        self.site.must("PUT", f"/s3/{self.bucket}/{name}", content)

    def put_in_parts(self, name, content):
        """No copy at an origin gets this object's ETag."""
        where = {"Bucket": self.bucket, "Key": name}
        where["UploadId"] = self.s3.create_multipart_upload(**where, Metadata={"job": "7"})["UploadId"]
        part = self.s3.upload_part(**where, PartNumber=1, Body=content)
        self.s3.complete_multipart_upload(**where, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})

    def names(self, markers=False):
        return [row["Key"] for row in self.s3.list_objects_v2(Bucket=self.bucket).get("Contents", []) if markers or row["Key"][-1] != "/"]

    def shell(self, line):
        return subprocess.run(["bash", "-c", line], cwd=self.mount.dir, capture_output=True, text=True)


@pytest.fixture
def out(site, request):
    uri, name = new_bucket(site, getattr(request, "param", "plain"))
    with site.mount(uri, "--write", beside=site.nodes[0]) as mount:
        yield Written(site, mount, name)
    assert not list(site.base.glob("weir-mount-*")), "the staging files are gone"


def received(site):
    return site.metric("weir_client_received_bytes_total")


@pytest.mark.parametrize("out", ["plain", "protected", "remote"], indirect=True)
def test_close_returns_when_the_object_is_stored_and_each_byte_left_once(out):
    size, before = 70 * MIB + 5, received(out.site)
    with open(out / "tmp", "wb") as file:
        file.truncate(size)
        file.seek(100)
        file.write(data.content("big", size - 100, 100))
        # numpy writes through a duplicate of the descriptor, and a child may inherit one.
        os.close(os.dup(file.fileno()))
        subprocess.run(["true"], pass_fds=[file.fileno()], check=True)
        file.seek(0)
        file.write(data.content("big", 100))
        file.flush()
        assert out.names() == []
        os.rename(out / "tmp", out / "model")
        os.chmod(out / "model", 0o600)
        assert out.names() == os.listdir(out.mount.dir) == ["model"]
    assert out.names() == ["model"] and out.get("model") == data.content("big", size)
    (out / "dir").mkdir()
    (out / "dir/last.tmp").write_bytes(b"small")
    os.rename(out / "dir/last.tmp", out / "dir/last")
    (out / "_SUCCESS").touch()
    assert out.names() == ["_SUCCESS", "dir/last", "model"] and out.get("dir/last") == (out / "dir/last").read_bytes() == b"small"
    assert size + 5 <= received(out.site) - before < size + 2000


@pytest.mark.parametrize("out", ["plain", "remote"], indirect=True)
def test_fsync_stores_and_a_renamed_open_file_goes_on(out):
    with open(out / "a", "xb", buffering=0) as file, open(out / "a", "rb", buffering=0) as reader:
        file.write(b"one")
        os.fsync(file.fileno())
        assert out.get("a") == b"one"
        file.write(b" two")
        os.rename(out / "a", out / "b")
        assert (out.names(), out.get("b"), reader.read()) == (["b"], b"one two", b"one two")
    with open(out / "b", "ab") as file:
        file.write(b" three")
    assert out.get("b") == b"one two three"
    out.put("large", data.content("large", 6 * MIB))
    until("the name", (out / "large").exists)
    with open(out / "large", "rb") as reader:
        os.rename(out / "large", out / "b")
        assert data.same(reader, "large", 6 * MIB) is None
    assert out.names() == ["b"]


def test_a_killed_writer_leaves_a_good_binary_object(out):
    half = "import os, threading, time; f = open('model', 'wb', buffering=0); f.write(bytes(4)); "
    thread = "threading.Thread(target=time.sleep, args=[99], daemon=True).start(); "
    (out / "model").write_bytes(b"good\0")
    for line in [
        f'{sys.executable} -c "{half}os.kill(os.getpid(), 9)"',
        f'{sys.executable} -c "{half}{thread}os.kill(os.getpid(), 15)"',
        f'{sys.executable} -c "{half}os.abort()"',
        "dash -c \"sh -c 'printf \\\"\\\\0\\\"; kill -9 \\$\\$' >model; true\"",
        "sh -c 'kill -9 $$' >model",
        f'{sys.executable} -c "import os; os.ftruncate(1, 100); os.kill(os.getpid(), 9)" >model',
    ]:
        out.shell(f"ulimit -c 0; {line}")
        assert (out.get("model"), (out / "model").read_bytes(), out.names()) == (b"good\0", b"good\0", ["model"]), line
    until("the warning", lambda: "its writer was killed" in out.site.run("top").stdout)
    for line, expected in [
        (f'{sys.executable} -c "{half}{thread}os._exit(3)"', bytes(4)),
        ("(sh -c 'printf \"a\\0\"; kill -9 $$'; echo b) >model", b"a\0b\n"),
        ("exec 3>model; echo c >&3; echo d >&3", b"c\nd\n"),
        (f'{sys.executable} -c "{half}os.execvp(\'true\', [\'true\'])"', bytes(4)),
        (f'rm model; {sys.executable} -c "{half}f.write(bytes({2 * MIB})); os.kill(os.getpid(), 15)"', bytes(4 + 2 * MIB)),
    ]:
        out.shell(line)
        assert out.get("model") == expected, line
    until("the warning's end", lambda: "its writer was killed" not in out.site.run("top").stdout)


@pytest.mark.parametrize("out", ["plain", "remote"], indirect=True)
def test_the_loser_of_a_race_gets_an_error(out):
    out.put("log", b"one")
    for name, mode in [("log", "r+b"), ("lock", "xb")]:
        file = open(out / name, mode, buffering=0)
        file.write(b"mine")
        out.put(name, b"theirs")
        assert error(file.close) == "ESTALE"
        assert out.get(name) == (out / name).read_bytes() == b"theirs"
        [aside] = out.mount.dir.glob("unsaved-*")
        until("the upload", lambda name=aside.name: out.get(name) == b"mine")
        aside.unlink()


def test_a_writer_whose_name_was_taken_gets_an_error(site):
    bucket = site.bucket()
    site.must("PUT", f"/s3/{bucket}/a", b"one")
    with site.mount(bucket, "--write", "--ttl", "0") as mount:
        file = open(mount / "a", "r+b", buffering=0)
        site.must("PUT", f"/s3/{bucket}/a", b"theirs")
        assert (mount / "a").stat().st_size == 6
        file.truncate(0)
        file.write(b"mine")
        assert (error(os.fsync, file.fileno()), error(file.close)) == ("ESTALE", "ESTALE")
        assert [path.read_bytes() for path in sorted(mount.dir.iterdir())] == [b"theirs", b"mine"]


@pytest.mark.parametrize("out", ["plain", "remote"], indirect=True)
def test_an_open_multipart_object_can_be_renamed(out):
    out.put_in_parts("log", b"one")
    with open(out / "log", "ab") as file:
        os.rename(out / "log", out / "log.1")
        file.write(b" two")
    assert (out.names(), out.get("log.1")) == (["log.1"], b"one two")


def test_every_node_takes_a_copy_between_any_two_owners(scratch):
    with Site(scratch("three")) as site:
        bucket = site.bucket()
        site.must("PUT", f"/s3/{bucket}/a", b"one")
        fields = [("Authorization", f"Bearer {site.tokens['root']}"), ("Weir-Relay", "mount")]
        for node, number in itertools.product(site.nodes, range(12)):
            answer = once(node.port, "PUT", f"/v1/objects/{bucket}/a?object_to=ais%2F%40%23%2F{bucket}%2F{number}", b"", fields)
            assert answer.status == 200 and f'"{answer.header("weir-etag")}"' == site.must("HEAD", f"/s3/{bucket}/{number}").header("etag")


@pytest.mark.parametrize("way", ["rename", "truncate", "append"])
def test_readers_and_writers_of_one_name_can_always_open_it(out, way):
    path, done = out / "shared", threading.Event()
    path.write_bytes(b"x")

    def write(number):
        for _ in range(40):
            with open(out / f"tmp{number}" if way == "rename" else path, "ab" if way == "append" else "wb") as file:
                file.write(b"x")
            if way == "rename":
                os.rename(file.name, path)

    def read():
        while not done.is_set():
            os.close(os.open(path, os.O_RDONLY))

    with concurrent.futures.ThreadPoolExecutor() as threads:
        reader = threads.submit(read)
        try:
            list(threads.map(write, range(2)))
        finally:
            done.set()
        reader.result()
    assert out.get("shared") == b"x" * (81 if way == "append" else 1)


@needs_passthrough
def test_a_listing_goes_on_where_the_last_worker_has_left_it(out):
    names = [f"{number:03}{'n' * 200}" for number in range(400)]
    for name in names[::2]:
        out.put(name, b"")
    for name in names[1::2]:
        (out / name).touch()
    seen = []
    for entry in os.scandir(out.mount.dir):
        seen.append(entry.name)
        os.unlink(entry.path)
        if len(seen) % 90 == 1:
            out.mount.kill_worker()
    assert sorted(seen) == names


def test_a_refusal_comes_before_close(site):
    bucket = site.bucket()
    site.add("reader", "--read", f"ais://{bucket}")
    site.weir("quota", "set", f"ais://{bucket}", "--bytes", "1MiB")
    for user, size, expected in [("reader", 10, "EACCES"), ("reader", MIB, "EACCES"), ("root", 2 * MIB, "EDQUOT")]:
        with site.mount(bucket, "--write", user=user) as mount:
            done = subprocess.run(["sh", "-c", f"head -c {size} /dev/zero >a"], cwd=mount.dir, capture_output=True, text=True)
            assert os.strerror(getattr(errno, expected)) in done.stderr
            assert os.listdir(mount.dir) == ["a"][: user == "root"]
            assert "a cannot be written" in mount.log()


def test_a_full_staging_disk_leaves_the_good_object(site):
    bucket = site.bucket()
    with disks.memory(site.base / "small", 2 * MIB), site.mount(bucket, "--write", "--staging", site.base / "small") as mount:
        (mount / "a").write_bytes(b"good")
        with pytest.raises(OSError), open(mount / "a", "wb", buffering=0) as file:
            assert error(lambda: [file.write(bytes(MIB)) for _ in range(4)]) == "ENOSPC"
        assert site.must("GET", f"/s3/{bucket}/a").body == (mount / "a").read_bytes() == b"good"
        with open(mount / "array", "wb", buffering=0) as file:
            assert error(os.posix_fallocate, file.fileno(), 0, 3 * MIB) == "ENOSPC"
            until("the room", lambda: shutil.disk_usage(mount.dir).free > MIB)
            os.posix_fallocate(file.fileno(), 0, MIB)
        assert site.must("GET", f"/s3/{bucket}/array").body == bytes(MIB)


def test_refused_calls_have_a_fitting_error(out):
    out.put("marked/", b"")
    (out / "d").mkdir()
    (out / "d/f").write_bytes(b"x")
    for call, arguments, expected in [
        (os.symlink, ["f", out / "l"], "EPERM"),
        (os.link, [out / "d/f", out / "marked"], "EEXIST"),
        (os.mkfifo, [out / "p"], "EPERM"),
        (os.setxattr, [out / "d/f", "user.a", b"b"], "ENOTSUP"),
        (os.rename, [out / "marked", out / "d"], "ENOTEMPTY"),
        (os.rmdir, [out / "d"], "ENOTEMPTY"),
        (os.mkdir, [out / "d"], "EEXIST"),
        (open, [os.fsencode(out.mount.dir) + b"/\xff", "w"], "EILSEQ"),
        (os.makedirs, [out / "/".join(["n" * 250] * 5)], "ENAMETOOLONG"),
        (os.truncate, [out / "d/f", 6 << 40], "EFBIG"),
    ]:
        assert error(call, *arguments) == expected, call
    os.unlink(out / "d/f")
    os.rename(out / "d", out / "e")
    assert out.shell("rmdir marked && rm -r n*").returncode == 0
    assert out.names(markers=True) == ["e/"] and (out / "e").is_dir()


def test_usual_tools_work(out, tmp_path):
    source = ROOT / "engine/files"
    ffmpeg = f"{program('ffmpeg')} -v error -nostdin"
    done = out.shell(f"""set -e
        cp -a {source} by-cp
        {program("rsync")} -a {source}/ by-rsync
        tar -cf all.tar -C {source.parent} files; mkdir by-tar; tar -xf all.tar -C by-tar
        mv by-cp moved
        {ffmpeg} -f lavfi -i testsrc=d=1:s=64x64 -c:v mpeg4 -movflags +faststart film.mp4; {ffmpeg} -i film.mp4 -f framecrc - | wc -l
        flock film.mp4 sh -c '! flock -n film.mp4 true'""")
    assert (done.returncode, done.stderr) == (0, "") and int(done.stdout) >= 25
    out.site.weir("get", "-r", f"ais://{out.bucket}", tmp_path)
    for copy in ["moved", "by-rsync", "by-tar/files"]:
        assert subprocess.run(["diff", "-r", source, tmp_path / copy]).returncode == 0
    assert out.shell("rm -r ./*").returncode == 0 and out.names(markers=True) == os.listdir(out.mount.dir) == []


@needs_passthrough
def test_a_killed_worker_loses_no_write(out):
    with open(out / "a", "xb", buffering=0) as file:
        for part in range(4):
            file.write(data.content("a", 300_000, part * 300_000))
            out.mount.kill_worker()
            assert os.fstat(file.fileno()).st_size == (part + 1) * 300_000
    assert out.get("a") == data.content("a", 1_200_000)
    script = "for n in $(seq 40); do mkdir d$n; (set -C; echo $n >d$n/t); echo x >>d$n/t; mv d$n/t f$n; rmdir d$n; done"
    with subprocess.Popen(["bash", "-ec", script], cwd=out.mount.dir) as writer:
        while writer.poll() is None:
            count = len(out.names())
            out.mount.kill_worker()
            until("another file", lambda count=count: writer.poll() is not None or len(out.names()) != count)
    assert writer.returncode == 0 and len(out.names()) == 41
    assert [out.get(f"f{n}") for n in range(1, 41)] == [f"{n}\nx\n".encode() for n in range(1, 41)]


class Side:
    """A directory with some open files, to which random calls are made."""

    def __init__(self, base):
        self.base, self.files = base, {}

    def call(self, kind, path, other, slot, at, content):
        path, other, file = self.base / path, self.base / other, self.files.get(slot)
        try:
            match kind:
                case "w+b" | "x+b" | "r+b" | "a+b":
                    self.files[slot] = open(path, kind, buffering=0)
                case "close":
                    self.files.pop(slot).close()
                case "pwrite":
                    return os.pwrite(file.fileno(), content, at)
                case "pread":
                    return os.pread(file.fileno(), len(content) * 3, at)
                case "ftruncate":
                    return os.ftruncate(file.fileno(), at), os.fstat(file.fileno()).st_size
                case "fsync":
                    os.fsync(file.fileno())
                case "map":
                    with mmap.mmap(file.fileno(), 0) as pages:
                        pages[at % len(pages)] = 7
                        pages.flush()
                        return pages[:]
                case "read":
                    return path.read_bytes(), path.stat().st_size
                case "list":
                    return sorted(os.listdir(path.parent))
                case "rename":
                    os.rename(path, other)
                case "truncate":
                    os.truncate(path, at)
                case _:
                    getattr(os, kind)(path)
        except OSError as failure:
            return errno.errorcode[failure.errno]
        except ValueError:
            return "empty"


@pytest.mark.parametrize("out", ["plain", "remote"], indirect=True)
def test_random_calls_agree_with_a_local_directory_beside_a_writer_by_s3(out, tmp_path):
    paths = ["a", "b", "c", "d", "d/a", "d/b", "d/e", "d/e/a"]
    by_path = ["w+b", "x+b", "r+b", "a+b", "read", "read", "list", "rename", "rename", "truncate", "unlink", "mkdir", "rmdir", "s3"]
    by_file = ["close", "close", "pwrite", "pwrite", "pwrite", "pread", "ftruncate", "fsync", "map"]
    first = int(os.environ.get("WEIR_SEED", 0))
    for seed in range(first, first + (2 if SHORT else 10)):
        draw, model = random.Random(seed), Side(tmp_path / str(seed))
        with out.site.mount(f"{'s3' if out.bucket.startswith('far') else 'ais'}://{out.bucket}/{seed}", "--write", "--ttl",
                            ["0", "1h"][seed % 2], beside=out.site.nodes[0]) as mount:
            real, history = Side(mount.dir), []
            model.base.mkdir()
            for _ in range(300):
                slot, path, other = draw.randrange(3), draw.choice(paths), draw.choice(paths)
                kind = draw.choice(by_path[4:] + by_file * 2 if slot in model.files else by_path)
                at, content = draw.randrange(draw.choice([10, 5000, 200_000])), draw.randbytes(draw.choice([1, 3000, 100_000]))
                opened = {os.fstat(file.fileno()).st_ino for file in model.files.values()}
                named = [model.base / name for name in (path, other)]
                is_open = [name.is_file() and name.stat().st_ino in opened for name in named]
                history.append((kind, path, other, slot, at, len(content)))
                if kind != "s3":
                    expected = model.call(kind, path, other, slot, at, content)
                    assert real.call(kind, path, other, slot, at, content) == expected, f"seed {seed}: {history[-12:]}"
                elif named[0].parent.is_dir() and not named[0].is_dir() and not is_open[0]:
                    out.put(f"{seed}/{path}", content)
                    named[0].write_bytes(content)
            for file in [*model.files.values(), *real.files.values()]:
                file.close()
        stored = {name.split("/", 1)[1]: out.get(name) for name in out.names() if name.startswith(f"{seed}/")}
        assert stored == {str(path.relative_to(model.base)): path.read_bytes() for path in model.base.rglob("*") if path.is_file()}


@pytest.mark.big
def test_fsx_finds_no_wrong_byte(out, tmp_path):
    (tmp_path / "fsx.toml").write_text("[weights]\nclose_open = 1\nfsync = 1\nfdatasync = 1\ninvalidate = 1\nposix_fallocate = 1\n")
    seed = os.environ.get("WEIR_SEED", "1")
    done = out.shell(f"{program('fsx')} -N 3000 -S {seed} -f {tmp_path}/fsx.toml -P {tmp_path} file")
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    assert out.get("file") == (out / "file").read_bytes()
