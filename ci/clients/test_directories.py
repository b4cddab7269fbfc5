"""A directory as an origin: in a cluster, and mounted by `weir run`. The tests need root, for FUSE."""

import concurrent.futures
import contextlib
import os
import pathlib
import signal
import socket
import subprocess
import tempfile

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from faults import background, own_namespaces
from harness import data, guide, runs
from harness.file_server import FileServer
from harness.losses import until
from harness.node import Node, binary, weir
from harness.origin import Origin
from harness.runs import messages, processes, run, summary

pytestmark = pytest.mark.root
MIB = 1 << 20
FILES = {"a": b"a", "empty": b"", "train/large": data.content("large", 9 * MIB + 1), "train/x y+%=\u0436": b"odd", "train-2/b": b"b"}
# A link to a file, one by an absolute path, and one to a directory.
LINKED = {"link": b"a", "absolute": b"a", "alias/b": b"b"}
UNREACHABLE = ["self", "dangling", "out", "out-absolute", "up", "process"]


@pytest.fixture
def files(tmp_path):
    top = tmp_path / "files"
    for key, content in FILES.items():
        (top / key).parent.mkdir(parents=True, exist_ok=True)
        (top / key).write_bytes(content)
    (tmp_path / "secret").write_text("secret")
    links = {"link": "a", "absolute": top / "a", "alias": "train-2", "train/loop": "..", "self": "self", "dangling": "absent",
             "out": "../secret", "out-absolute": tmp_path / "secret", "up": "..", "process": "/proc/self/cwd"}
    for key, target in links.items():
        (top / key).symlink_to(target)
    os.mkfifo(top / "pipe")
    return top


@pytest.fixture
def undo():
    with contextlib.ExitStack() as undo:
        yield undo


@pytest.fixture
def env(tmp_path, undo):
    undo.callback((origin := Origin()).stop)
    origin.make("data", "set/", 1000, count=3)
    yield runs.variables(origin.url, tmp_path)
    until("no process is left", lambda: not processes(tmp_path), 20)


def serve(undo, base, **directories):
    node = Node(base / "node", mountpaths=1)
    with open(node.config, "a") as config:
        config.writelines(f'[[origins]]\nprovider = "dir"\nendpoint = "{path}"\nbucket = "{name}"\n' for name, path in directories.items())
    undo.callback(node.stop)
    node.start()
    config = Config(retries={"total_max_attempts": 1}, max_pool_connections=64)
    return node, boto3.client("s3", "us-east-1", endpoint_url=node.url, aws_access_key_id="a", aws_secret_access_key="b", config=config)


def read(client, key, bucket="files", **more):
    return client.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def status(call, *words, **more):
    with pytest.raises(ClientError) as refused:
        call(*words, **more)
    return refused.value.response["ResponseMetadata"]["HTTPStatusCode"]


def test_s3_clients_read_the_directory_and_nothing_else(undo, tmp_path, files):
    _, client = serve(undo, tmp_path, files=files)
    pages = client.get_paginator("list_objects_v2").paginate(Bucket="files", PaginationConfig={"PageSize": 3})
    listed = [(entry["Key"], entry["Size"]) for page in pages for entry in page.get("Contents", [])]
    links = [(key, (files / key).lstat().st_size) for key in UNREACHABLE]
    assert listed == sorted([*links, *((key, len(content)) for key, content in (FILES | LINKED).items())])
    page = client.list_objects_v2(Bucket="files", Prefix="tr", Delimiter="/")
    assert [each["Prefix"] for each in page["CommonPrefixes"]] == ["train-2/", "train/"]
    assert [bucket["Name"] for bucket in client.list_buckets()["Buckets"]] == ["files"]
    for _ in range(2):
        assert {key: read(client, key) for key in FILES | LINKED} == FILES | LINKED
        assert read(client, "train/large", Range="bytes=-5") == FILES["train/large"][-5:]
    assert {status(read, client, key) for key in UNREACHABLE} == {403}
    for key in "up/secret", "../secret", "process/x", "alias/absent", "pipe", "train", "a/b", "x" * 300:
        assert status(read, client, key) == 404, key
    assert status(client.list_objects_v2, Bucket="files", Prefix="up/") == 403
    assert status(read, client, "secret", tmp_path.name.replace("_", "-")) == 404
    for change in client.put_object, client.delete_object, client.create_multipart_upload:
        assert status(change, Bucket="files", Key="a") in {403, 405, 501}
    assert (files / "a").read_bytes() == b"a"


def test_every_change_shows_at_the_next_read(undo, tmp_path, files):
    _, client = serve(undo, tmp_path, files=files)
    before = (files / "a").stat()
    for body in b"1", b"2", b"3":
        (files / "a").write_bytes(body)
        # As `cp -p` and `rsync --inplace` do.
        os.utime(files / "a", ns=(before.st_atime_ns, before.st_mtime_ns))
        assert read(client, "a") == read(client, "link") == body
    (files / "train-2/b").rename(files / "a")
    assert read(client, "a") == b"b"
    (files / "a").unlink()
    (files / "a").symlink_to("../secret")
    assert (status(read, client, "a"), status(read, client, "train-2/b")) == (403, 404)


def test_a_file_that_is_overwritten_gives_no_mixed_bytes(undo, tmp_path, files):
    _, client = serve(undo, tmp_path, files=files)
    (files / "a").write_bytes(bytes(6 * MIB))
    writes = []

    def write(ended):
        with open(files / "a", "r+b", buffering=0) as file:
            while not ended.wait(0.02 * (len(writes) % 10)):
                writes.append(os.pwrite(file.fileno(), bytes([len(writes) % 256]) * (6 * MIB), 0))

    with background(write):
        while len(writes) < 30:
            with contextlib.suppress(BotoCoreError, ClientError):
                body = read(client, "a")
                assert body == body[:1] * (6 * MIB)
    assert read(client, "a") == (files / "a").read_bytes()


def test_prefetched_and_pinned_files_are_sent_once(undo, tmp_path, files):
    server = FileServer(tmp_path, files)
    node, client = serve(undo, tmp_path, files=undo.enter_context(server.mounted(tmp_path / "nfs")))
    weir(node.url, "prefetch", "-r", "dir://files/train/")
    weir(node.url, "cache", "set", "dir://files/train-2/", "--pin")
    weir(node.url, "prefetch", "dir://files/train-2/")
    assert server.counts()["bytes"] == 9 * MIB + 5
    assert all(read(client, key) == content for key, content in FILES.items() if "/" in key) and server.counts()["bytes"] == 0


def test_a_hung_server_stalls_no_other_origin(undo, tmp_path, files):
    server = FileServer(tmp_path, files)
    node, client = serve(undo, tmp_path, hung=undo.enter_context(server.mounted(tmp_path / "nfs")), files=files)
    assert read(client, "a", "hung") == b"a"
    with concurrent.futures.ThreadPoolExecutor(1) as pool, server.hanging(), contextlib.ExitStack() as connections:
        waiting = pool.submit(read, client, "train-2/b", "hung")
        server.counts()
        for number in range(300):
            connection = connections.enter_context(socket.create_connection(("127.0.0.1", node.port)))
            connection.sendall(f"GET /hung/{number} HTTP/1.1\r\nHost: weir\r\n\r\n".encode())
        until("calls wait", server.counts)
        assert {key: read(client, key) for key in FILES} == FILES and not waiting.done()
    assert waiting.result() == b"b"


def mounts_at(path):
    """The number of processes that see a mount there."""
    def sees(mounts):
        with contextlib.suppress(OSError):
            return f" {path} " in mounts.read_text()

    return sum(map(bool, map(sees, pathlib.Path("/proc").glob("[0-9]*/mounts"))))


def test_a_run_mounts_a_directory_and_a_bucket(env, tmp_path, files, undo):
    server = FileServer(tmp_path, files)
    nfs = undo.enter_context(server.mounted(tmp_path / "nfs"))
    flags = ["--mount", f"{nfs}=data", "--mount", "s3://data/set=set"]
    script = "cmp data/train/large files/train/large && cat data/a data/alias/b && cat set/* | wc -c; ! touch data/new"
    for expected, sent in ("ab3000\n", 9 * MIB + 3), ("ab3000\n", 0):
        done = run(env, "sh", "-c", script, flags=flags)
        assert (done.stdout, messages(done.stderr), server.counts()["bytes"]) == (expected, [], sent)
    run(env, "cat", "data/a", flags=[*flags, "--immutable", nfs])
    (files / "a").write_text("new")
    assert run(env, "cat", "data/a", flags=["--mount", f"{files}=data"]).stdout == "new"
    assert not (tmp_path / "data").exists()


def test_a_mount_outlasts_the_cache(env, tmp_path, files):
    script = "exec 3<data/train/large; head -c 1000 <&3 >copy; echo; read go; cat <&3 >>copy && cat data/train-2/b"
    command = runs.command("sh", "-c", script, flags=["--mount", f"{files}=data"])
    with subprocess.Popen(command, env=env, cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as job:
        job.stdout.readline()
        [cache] = [pid for pid, words in processes(tmp_path).items() if "run-process cache" in words]
        os.kill(cache, signal.SIGKILL)
        assert job.communicate(b"\n")[0] == b"b"
    assert (tmp_path / "copy").read_bytes() == FILES["train/large"]


def test_a_directory_can_be_mounted_over_itself(env, files):
    (files / "train-2/script").write_text("#!/bin/sh\ncat b\n")
    done = run(env, "./script", flags=["--mount", f"..={files}"], before=["env", "-C", files / "train-2"])
    assert (done.stdout, summary(done.stderr)["origin"]) == ("b", "17 B")
    assert run(env, "cat", "a", flags=["--mount", ".=."], before=["env", "-C", files]).stdout == "a"


@pytest.mark.parametrize("is_immutable", [False, True])
def test_a_link_that_leads_outside_fails_its_reader(env, files, is_immutable):
    done = run(env, "sh", "-c", "cat data/ou*", flags=["--mount", f"{files}=data", *["--immutable", files] * is_immutable], status=1)
    assert done.stdout == "" and "data/out: Permission denied" in done.stderr and "leads outside" in done.stderr


def test_an_inner_run_hides_the_mount_of_the_outer_one(env, files):
    inner = runs.command("cat", "data/b", flags=["--mount", f"{files}/train-2=data"])
    done = run(env, "sh", "-c", '"$@" && cat data/a', "sh", *inner, flags=["--mount", f"{files}=data"])
    assert (done.stdout, messages(done.stderr)) == ("ba", [])


def test_the_output_of_find_is_prefetched(env, files):
    done = run(env, "sh", "-c", f"find {files}/train* | grep -v loop | weir prefetch --from -", flags=["--immutable", files])
    assert "fetched 3 of 5 keys" in done.stdout


@pytest.mark.parametrize("killed", ["the run", "its group", "every process"])
def test_runs_share_a_path_and_no_mount_outlives_them(env, tmp_path, files, killed):
    def start(source):
        command = runs.command("sh", "-c", "ls data | head -1; sleep 600", flags=["--mount", f"{source}={tmp_path}/data"])
        return subprocess.Popen(command, env=env, cwd=tmp_path, stdout=subprocess.PIPE, start_new_session=True)

    with start(files) as first, start(files / "train") as second:
        assert (first.stdout.readline(), second.stdout.readline()) == (b"a\n", b"large\n") and mounts_at(tmp_path / "data")
        pids = {"the run": [first.pid, second.pid], "its group": [-first.pid, -second.pid], "every process": processes(tmp_path)}
        for pid in pids[killed]:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
    until("no mount is left", lambda: not mounts_at(tmp_path / "data"), 20)
    assert run(env, "cat", "data/a", flags=["--mount", f"{files}=data"]).stdout == "a"


@pytest.mark.parametrize("host", ["with user namespaces", "with fusermount3", "without FUSE"])
def test_a_user_without_root_mounts_with_their_own_permissions(env, tmp_path, undo, host):
    home = pathlib.Path(undo.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
    undo.enter_context(own_namespaces(home))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    (home / "files").mkdir()
    (home / "files/open").write_text("open")
    (home / "files/closed").touch(0o600)
    os.chown(home, runs.NOBODY, runs.NOBODY)
    os.mknod(home / "fuse", 0o20000, os.stat("/dev/fuse").st_rdev)
    (home / "fuse").chmod(0o600 if host == "without FUSE" else 0o666)
    (home / "weir").touch()
    for source, path in (home / "fuse", "/dev/fuse"), (binary(), home / "weir"):
        subprocess.run(["mount", "--bind", source, path], check=True)
    before = [*runs.AS_NOBODY[:4], "prlimit", "--"]
    if host == "with fusermount3":
        # The kernel refuses a user namespace to a process in a chroot.
        (tmp_path / "root").mkdir()
        subprocess.run(["mount", "--rbind", "/", tmp_path / "root"], check=True)
        before = ["chroot", tmp_path / "root", "env", "-C", home, *before]

    def as_user(source, script):
        return subprocess.run([*before, home / "weir", "run", "--mount", f"{source}=data", "--", "sh", "-c", script], cwd=home,
                              env=env | {"HOME": str(home)}, capture_output=True, text=True)

    done = as_user(home / "files", "cat data/open data/closed; test -L data && echo link; id -u")
    assert done.stdout == ("openlink\n" if host == "without FUSE" else "open") + "65534\n", done.stderr
    assert "closed: Permission denied" in done.stderr and not os.path.lexists(home / "data")
    assert ["without a cache" in message for message in messages(done.stderr)] == [True] * (host == "without FUSE")


def test_a_mount_that_cannot_work_is_refused_before_the_program_starts(env, tmp_path, files):
    for flag, cause in [("absent=data", "absent"), (f"{files}=files/train", "would hide its files"), (f"{files}/a=data", "a directory"),
                        ("s3://absent=data", "cannot mount s3://absent"), (str(files), "SOURCE=PATH")]:
        done = subprocess.run(runs.command("echo", "ran", flags=["--mount", flag]), env=env, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode and not done.stdout and cause in done.stderr, done.stderr
    (tmp_path / "data").mkdir()
    assert "name its source" in run(env, "true", flags=["--mount", f"{files}=data", "--immutable", "data"], status=2).stderr
    without_fuse = ["unshare", "--mount", "sh", "-c", 'mount --bind -o nodev /dev/null /dev/fuse && exec "$@"', "sh"]
    assert "a bucket has no other path" in run(env, "true", flags=["--mount", "s3://data=data"], before=without_fuse, status=1).stderr


def test_the_guides_examples(env, tmp_path, files):
    (tmp_path / "keys.txt").write_text("set/00000001\n")
    script = "".join(example.text for example in guide.examples_of("test_directories")).replace("/lustre/imagenet", str(files))
    done = subprocess.run(["sh", "-ec", script], env=env, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0 and all(text in done.stdout for text in ("train-2\n", "set\n", "s3://data/set/", "removed")), done.stderr
