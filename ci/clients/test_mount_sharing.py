"""Two writable mounts of one bucket, with default settings: close-to-open consistency, logs, locks and failed uploads."""

import contextlib
import fcntl
import json
import mmap
import os
import random
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import data
from harness.data import MIB
from harness.losses import until
from harness.mount import error, needs_fuse
from harness.node import Node
from harness.wire import once
from test_mount_writes import Written, new_bucket, site  # noqa: F401

pytestmark = needs_fuse


@pytest.fixture
def cluster(request):
    return request.getfixturevalue("site")


@pytest.fixture
def hosts(cluster, request):
    kind = getattr(request, "param", "protected")
    uri, name = new_bucket(cluster, "remote" if kind == "write-back" else kind)
    if kind == "write-back":
        cluster.weir("cluster", "wait")
        cluster.weir("cache", "set", uri, "--write-back")
    with cluster.mount(uri, "--write") as first, cluster.mount(uri, "--write") as second:
        yield [Written(cluster, mount, name) for mount in (first, second)]
    if kind == "write-back":
        cluster.weir("flush", uri)


@pytest.mark.parametrize("hosts", ["protected", "remote", "write-back"], indirect=True)
def test_hosts_share_a_checkpoint_directory_and_a_log(hosts):
    one, two = hosts
    assert not (two / "tmp").exists()
    (one / "tmp").mkdir()
    made = (one / "tmp").stat().st_mtime
    (two / "tmp/shard").write_bytes(b"old")
    assert os.listdir(one / "tmp") == ["shard"] and (one / "tmp").stat().st_mtime > made
    old = (one / "tmp/shard").stat()
    (two / "tmp/shard").write_bytes(b"the new content")
    assert (one / "tmp/shard").stat().st_ino != old.st_ino
    os.link(one / "tmp/shard", one / "tmp/published")
    os.rename(one / "tmp", one / "step")
    assert not (two / "tmp").exists() and (two / "step/published").read_bytes() == b"the new content"

    check_races(hosts)


def check_races(hosts):
    def race(rank):
        won = 0
        for step in range(8):
            with contextlib.suppress(FileExistsError), open(hosts[rank] / f"lock{step}", "x"):
                won += 1
            with open(hosts[rank] / "log", "a") as log:
                log.write(f"{rank}{step} ")
        return won

    with ThreadPoolExecutor() as threads:
        assert sum(threads.map(race, range(2))) == 8
    assert sorted((hosts[0] / "log").read_text().split()) == [f"{rank}{step}" for rank in range(2) for step in range(8)]


def test_one_host_wins_at_an_origin_without_conditions(cluster, scratch):
    with contextlib.ExitStack() as running:
        other = Node(scratch("attached"), mountpaths=1, shards=1)
        other.start()
        running.callback(other.kill9)
        assert once(other.port, "PUT", "/s3/runs").status == 200
        cluster.weir("remote", "attach", "lab", other.url)
        with cluster.mount("ais://@lab/runs", "--write") as one, cluster.mount("ais://@lab/runs", "--write") as two:
            check_races([one, two])
            late = open(one / "log", "r+b", 0)
            late.write(b"late")
            (two / "log").write_bytes(b"first")
            assert error(late.close) == "ESTALE"
            assert error(os.link, one / "log", one / "copy") == "EINVAL"
        cluster.weir("remote", "detach", "lab")


@pytest.mark.parametrize("hosts", ["protected", "remote", "write-back"], indirect=True)
def test_open_files_follow_the_rename_of_another_host(hosts):
    one, two = hosts
    (one / "tmp").mkdir()
    (one / "tmp/log").write_bytes(b"1")
    with open(two / "tmp/shard", "wb", 0) as shard, open(two / "tmp/log", "ab", 0) as log:
        shard.write(bytes(2 * MIB))
        os.rename(one / "tmp", one / "stép 1%")
        (one / "tmp").mkdir()
        log.write(b"2")
    (two / "tmp/shard").write_bytes(b"next")
    assert {name: (one / name).stat().st_size for name in one.names()} == {"stép 1%/log": 2, "stép 1%/shard": 2 * MIB, "tmp/shard": 4}


@pytest.mark.parametrize("hosts", ["protected", "remote", "write-back"], indirect=True)
def test_a_reader_keeps_its_version_through_renames_and_a_touch(hosts):
    one, content = hosts[0], data.content("weights", 2 * MIB)
    one.put_in_parts("current/weights", content)
    with one.site.mount(one.mount.source) as reader, contextlib.ExitStack() as stack:
        files = [stack.enter_context(open(host / "current/weights", "rb", 0)) for host in (hosts[1], reader)]
        pages = stack.enter_context(mmap.mmap(files[1].fileno(), 0, prot=mmap.PROT_READ))
        old = os.fstat(files[0].fileno()).st_mtime_ns
        assert one.shell("touch current/weights").stderr == "" and (hosts[1] / "current/weights").stat().st_mtime_ns > old
        assert one.s3.head_object(Bucket=one.bucket, Key="current/weights")["Metadata"] == {"job": "7"}
        lines = ["true", "mv current previous; mkdir current; echo new >current/weights", "mv previous/weights w; mv w previous/w"]
        for step, line in enumerate(lines):
            assert one.shell(line).stderr == ""
            assert [os.pread(file.fileno(), 9, step * 400_000) for file in files] == [content[step * 400_000 :][:9]] * 2, line
        assert one.shell("mv previous oldest").stderr == "" and pages[-9:] == content[-9:]
        (one / "oldest/w").write_bytes(bytes(2 * MIB))
        assert error(os.pread, files[0].fileno(), 9, MIB + 500_000) == "ESTALE"


@pytest.mark.parametrize("hosts, way", [("protected", "mv mv"), ("protected", "rm mkdir"), ("remote", "rm mkdir"),
                                        ("write-back", "rm mkdir"), ("write-back", "rm mv")], indirect=["hosts"])
def test_a_program_in_a_replaced_directory_cannot_reach_its_successor(hosts, way):
    one, two = hosts

    def publish(text):
        if (one / "run").exists():
            os.rename(one / "run", one / text) if way == "mv mv" else shutil.rmtree(one / "run")
        new = one / ("run" if way == "rm mkdir" else "tmp")
        (new / "sub").mkdir(parents=True)
        for name in "a", "b", "sub/c":
            (new / name).write_text(text)
        os.rename(new, one / "run")

    publish("first")
    script = "cat sub/c; echo; read go; echo old >a; echo old >new; echo old >sub/c; rm -rf ./* b; cat a; cd \"$PWD\" && cat a b sub/c"
    with subprocess.Popen(["sh", "-c", script], cwd=two / "run", stdin=-1, stdout=-1, stderr=-1, text=True) as job:
        assert job.stdout.readline() == "first\n"
        publish("second")
        output, errors = job.communicate("\n")
    assert output == "second" * 3 and errors.count("Stale file handle") >= 5, errors
    held = os.open(two / "run", os.O_RDONLY)
    os.unlink("b", dir_fd=held)
    publish("third")
    with pytest.raises(OSError, match="Stale"):
        os.unlink("a", dir_fd=held)
    os.close(held)
    assert {name: (two / name).read_text() for name in two.names() if name.startswith("run/")} == dict.fromkeys(
        ["run/a", "run/b", "run/sub/c"], "third")
    # `cp` opens its target with O_PATH, which asks the mount nothing.
    publish("fourth")
    subprocess.run(["cp", __file__, two / "run"], check=True)
    # These programs are outside the directory, which a shell has once entered.
    for line in [f"cp {__file__} run/", "mkdir run/new", "ln run/a run/new", "mv run/a run/new"]:
        assert two.shell("cd run && ls").returncode == 0
        publish(line[:2])
        assert (two.shell(line).stderr, len(os.listdir(one / "run"))) == ("", 3 if line[:2] == "mv" else 4)


@pytest.mark.parametrize("hosts", ["remote"], indirect=True)
def test_a_log_that_is_reopened_for_each_event_is_whole_on_another_host(hosts):
    one, two = hosts
    (one / "run").mkdir()
    before = one.site.requests("put")
    for count in range(1, 171):
        with open(one / "run/events", "ab") as log:
            log.write(b"e")
        assert count % 50 or (two / "run/events").read_bytes() == b"e" * count
    assert one.site.requests("put") - before < 85
    with one.site.mount(f"s3://{one.bucket}/run") as below:
        assert os.listdir(below.dir) == ["events"], "a prefix may have a marker"
    os.rename(two / "run", two / "done")
    assert (two / "done/events").stat().st_size == 170


@pytest.mark.parametrize("log", ["train.log", "metrics.csv"])
def test_a_read_only_mount_finds_the_newest_directory_and_follows_a_log(hosts, log):
    one, steps = hosts[0], ["500", "1500", "1000"]
    for name in ["500/state/0/weights", "1500/weights", "1000/state/weights", log]:
        one.put(name, b"1")
    with one.site.mount(one.bucket, "--immutable") as mount:
        assert max(steps, key=lambda step: (mount / step).stat().st_mtime_ns) == "1000"
    for node in one.site.nodes:
        with one.site.mount(one.bucket, beside=node) as mount:
            assert sorted(reversed(steps), key=lambda step: (mount / step).stat().st_mtime_ns) == steps
            old = (mount / log).read_bytes()
            with open(mount / log, "rb", 0) as tail:
                assert tail.read() == old
                one.shell(f"printf 2 >>{log}")
                assert until("the new line", tail.read) == b"2"
        one.put(log, b"1")


def test_readers_follow_an_open_log_which_keeps_its_metadata(hosts):
    one, two = hosts
    one.s3.put_object(Bucket=one.bucket, Key="log", Body=b"1", ContentType="text/plain", Metadata={"job": "7"})
    with one.site.mount(one.bucket) as read_only, contextlib.ExitStack() as files:
        # The second reader of a file uses the page cache.
        readers = [files.enter_context(open(host / "log", "rb", 0)) for host in (one, two, read_only) * 2]
        assert [reader.read() for reader in readers] == [b"1"] * 6
        files.enter_context(open(one / "log", "ab", 0)).write(b"2")
        assert [until("the new line", reader.read) for reader in readers] == [b"2"] * 6
    with open(os.open(two / "log", os.O_WRONLY | os.O_SYNC), "wb", 0) as file:
        file.write(b"0")
        stored = one.s3.get_object(Bucket=one.bucket, Key="log")
    assert (stored["Body"].read(), stored["ContentType"], stored["Metadata"]) == (b"02", "text/plain", {"job": "7"})


def test_a_killed_job_leaves_its_log(hosts):
    pool = "import os; f = open('log', 'w', 1); os.fork() or (print('d', file=f), os.kill(os.getpid(), 15)); os.wait()"
    for line, expected in [
        ("sh -c 'echo a; kill -9 $$' >log", b"a\n"),
        ("sh -c 'echo b; kill $$' >>log", b"a\nb\n"),
        ("sh -c 'echo c; kill -9 $$' >log 2>&1", b"c\n"),
        (f'{sys.executable} -c "{pool}"', b"d\n"),
        ("sh -c 'echo e; kill -9 $$' >log", b"e\n"),
        ("(timeout 60 sh -c 'echo f; kill -ALRM $PPID; exec sleep 60'; echo g) >log", b"f\ng\n"),
        ("sh -c 'kill $$' >log", b""),
    ]:
        hosts[0].shell(line)
        until(line, lambda expected=expected: hosts[1].get("log") == expected)


@pytest.mark.parametrize("hosts", ["protected", "remote", "write-back"], indirect=True)
def test_a_rewrite_leaves_the_time_of_its_directory_and_readdir_shows_its_inode(hosts):
    one, two = hosts
    for step in "9", "10":
        (one / step).mkdir()
        (one / step / "state").write_bytes(b"1")
    one.shell("printf 2 >9/state; printf 3 >>9/state; touch 9/state")
    for host in hosts:
        assert max(("9", "10"), key=lambda step: (host / step).stat().st_mtime_ns) == "10"
        assert [entry.inode() for entry in os.scandir(host / "9")] == [(host / "9/state").stat().st_ino]
    (one / "9/more").write_bytes(b"1")
    assert (two / "9").stat().st_mtime_ns > (two / "10").stat().st_mtime_ns


def test_a_lock_and_a_map_outlast_their_version(hosts):
    one = hosts[0]
    one.put("model", data.content("model", 3 * MIB))
    with ThreadPoolExecutor() as threads, open(one / "model", "rb") as old, mmap.mmap(old.fileno(), 0, prot=mmap.PROT_READ) as pages:
        fcntl.flock(old, fcntl.LOCK_EX)
        (one / "model").write_bytes(b"new")
        assert [host.shell(f"flock {how} model true").returncode for host in hosts for how in ("-n", "-w 0.1")] == [1] * 4
        waiter = threads.submit(one.shell, "flock model cat model")
        assert os.pread(old.fileno(), 3, 2 * MIB) == pages[2 * MIB:][:3] == data.content("model", 3, 2 * MIB)
    assert waiter.result().stdout == "new"


def test_a_failed_upload_blocks_the_deletion_of_its_predecessor_and_survives_the_mount(cluster):
    bucket = cluster.bucket()
    cluster.add("trainer", "--read", f"ais://{bucket}", "--write", f"ais://{bucket}")
    with cluster.mount(bucket, "--write", user="trainer") as mount:
        (mount / "old").write_bytes(b"old")
        file = open(mount / "weights", "wb", 0)
        file.write(b"new weights")
        denial = {"Effect": "Deny", "Principal": {"AWS": "trainer"}, "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{bucket}/weights"}
        cluster.s3().put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
        assert error(file.close) == error(os.unlink, mount / "old") == "EACCES"
        other = "mkdir other && echo 1 >other/a && sed -i s/1/2/ other/a && mv other/a other/b && rm -r other"
        subprocess.run(other, shell=True, cwd=mount.dir, check=True)
        until("the report", lambda: "weights" in cluster.run("top").stdout)
        cluster.weir("quota", "set", f"ais://{bucket}", "--bytes", "1MiB")
        until("df shows the quota", lambda: shutil.disk_usage(mount.dir).total == MIB)
    with cluster.mount(bucket, "--write") as mount:
        assert (mount / "weights").read_bytes() == b"new weights"
        until("the upload", lambda: cluster.ask("root", "GET", f"/s3/{bucket}/weights").body == b"new weights")
    assert not list(cluster.base.glob("weir-mount-*"))


def test_given_modes_are_enforced(cluster):
    with cluster.mount(cluster.bucket(), "--write", "--allow-other", "--uid", "4000", "--gid", "4000", "--file-mode", "660") as mount:
        for line in ["echo x >a", "chmod 600 a", "test -w a", "cat a", "ls", "mv a b", "truncate -s 0 b", "rm b", "mkdir d"]:
            for groups in ([], [4000]):
                done = subprocess.run(["sh", "-c", line], cwd=mount.dir, user=4001, group=4001, extra_groups=groups, capture_output=True)
                assert (done.returncode == 0) == bool(groups), done


@pytest.mark.parametrize("size, buffering", [(4000, 0), (110_000, 0), (110_000, -1), (1_300_000, 0), (1_300_000, -1)])
def test_a_random_sample_costs_at_most_twice_its_bytes(cluster, size, buffering):
    bucket, draw = cluster.bucket(), random.Random(1)
    cluster.must("PUT", f"/s3/{bucket}/shard", data.content("shard", 8 * MIB))
    before = cluster.metric("weir_mount_read_bytes_total")
    with cluster.mount(bucket) as mount:
        for at in [0, *draw.sample(range(5 * MIB), 9)]:
            with open(mount / "shard", "rb", buffering) as file:
                file.seek(at)
                assert file.read(size) == data.content("shard", size, at)
    assert cluster.metric("weir_mount_read_bytes_total") - before <= 2 * 10 * size


@pytest.mark.parametrize("step", [4096, 128 << 10, 3 * MIB])
def test_a_sequential_reader_fetches_each_byte_once(cluster, step):
    bucket, content = cluster.bucket(), data.content("shard", 3 * MIB)
    cluster.must("PUT", f"/s3/{bucket}/shard", content)
    before = cluster.metric("weir_mount_read_bytes_total")
    with cluster.mount(bucket) as mount, open(mount / "shard", "rb", 0) as file:
        assert b"".join(iter(lambda: file.read(step), b"")) == content
    # The open checks the permission with one byte.
    assert cluster.metric("weir_mount_read_bytes_total") - before == len(content) + 1
    with cluster.mount(bucket) as mount, open(mount / "shard", "rb", 0) as file:
        assert file.read(MIB - 9) + file.read(9) + os.pread(file.fileno(), step, 0) == content[:MIB] + content[:step]


def test_a_signal_ends_the_wait_for_a_frozen_cluster_and_the_file_arrives_later(hosts):
    one = hosts[0]
    script = "file = open('file', 'wb', 0); file.write(b'x'); print(flush=True); input(); file.close()"
    with subprocess.Popen([sys.executable, "-Ic", script], cwd=one.mount.dir, stdin=-1, stdout=-1, bufsize=0) as writer:
        writer.stdout.readline()
        with contextlib.ExitStack() as thaw:
            for node in one.site.nodes:
                node.process.send_signal(signal.SIGSTOP)
                thaw.callback(node.process.send_signal, signal.SIGCONT)
            writer.stdin.write(b"\n")
            writer.terminate()
            until("the writer's end", lambda: writer.poll() is not None)
    until("the upload", lambda: not list(one.site.base.glob("weir-mount-*/*.json")))
    assert (hosts[1] / "file").read_bytes() == b"x"
