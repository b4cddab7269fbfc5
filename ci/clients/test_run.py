"""`weir run` on one host: it stands in for its program, is a good neighbour, and names each fault once."""

import contextlib
import os
import pathlib
import pty
import select
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.parse

import pytest
from faults import Volume, site
from harness import data, runs
from harness.losses import until
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS, binary
from harness.origin import Origin
from harness.ports import free_port
from harness.runs import messages, processes, run, summary
from harness.wire import once

MIB = 1 << 20
# The exit status of curl.
NO_RESPONSE = 52
GET = runs.CURL + ' -o /dev/null -w "%{http_code} " "$AWS_ENDPOINT_URL/$0"'


def get(target):
    return "sh", "-c", GET, target


@pytest.fixture(scope="module")
def store(scratch):
    with minio(scratch) as url:
        direct(url).create_bucket(Bucket="data")
        direct(url).put_object(Bucket="data", Key="a", Body=data.content("a", MIB))
        yield url


@pytest.fixture
def env(store, tmp_path):
    yield runs.variables(store, tmp_path)
    until("no process is left", lambda: not processes(tmp_path), 20)


@pytest.fixture
def origin():
    server = Origin()
    yield server
    server.stop()


@contextlib.contextmanager
def running(env, flags=(), at_node=False):
    """Yields a client of the program, or one that names `WEIR_ENDPOINT`. Its `errors` are set at the end."""
    with runs.job(env, flags) as job:
        client = job.s3(job.variables["WEIR_ENDPOINT"] if at_node else None)
        client.variables = job.variables
        yield client
    client.errors = job.errors


def read(client, key, bucket="data"):
    return client.get_object(Bucket=bucket, Key=key)["Body"].read()


def serves(client):
    return once(urllib.parse.urlsplit(client.variables["WEIR_ENDPOINT"]).port, "GET", "/data/a").status == 200


def cache_of(home):
    [found] = [pid for pid, words in processes(home).items() if "run-process cache" in words]
    return found


def test_the_second_run_is_warm_and_sees_changes(env, store, tmp_path):
    cold, warm = (run(env, *get("data/a")).stderr for _ in range(2))
    assert cold == "weir: 1.0 MiB read, hit rate 0 %, 1.0 MiB from the origin\n"
    assert warm.splitlines()[1:] == ["weir: 1.0 MiB read, hit rate 100 %, 0 B from the origin"]
    assert runs.waits(warm) == {"s3://data/": (1, "weir run --immutable s3://data/")}
    assert (tmp_path / f".cache/weir-{os.geteuid()}").stat().st_mode & 0o777 == 0o700
    for body in b"first", b"other":
        direct(store).put_object(Bucket="data", Key="changing", Body=body)
        assert run(env, "sh", "-c", f"{runs.CURL} $AWS_ENDPOINT_URL/data/changing").stdout == body.decode()
    direct(store).delete_object(Bucket="data", Key="changing")
    assert run(env, *get("data/changing")).stdout == "404 "


def test_another_origins_objects_are_not_served_in_an_outage(env):
    assert run(env, *get("data/a")).stdout == "200 "
    other = {**env, "AWS_ENDPOINT_URL": f"http://127.0.0.1:{free_port()}"}
    assert run(other, *get("data/a"), flags=["--immutable", "s3://data"], status=NO_RESPONSE).stdout == "000 "


def test_input_output_arguments_and_status_are_the_programs(env):
    done = run(env, "sh", "-c", 'cat; printf "%s|" "$@"; echo own >&2; exit 7', "sh", "--size", "a b", "", given="in\n", status=7)
    assert (done.stdout, done.stderr.splitlines()[:-2]) == ("in\n--size|a b||", ["own"])
    for number in signal.SIGTERM, signal.SIGKILL, signal.SIGINT:
        run(env, "sh", "-c", f"kill -{number} $$", before=["env", "--default-signal"], status=-number)
    # The C library keeps the signals 32 and 33 for itself.
    inherited = "ls /proc/self/fd; grep -E 'Sig(Blk|Ign)' /proc/self/status | cut -c18-; grep Cpus_a /proc/self/status; ulimit -a; umask"
    for before in [], ["nohup"]:
        plain = subprocess.run([*before, "sh", "-c", inherited], env=env, capture_output=True, text=True, input="").stdout
        assert run(env, "sh", "-c", inherited, before=before).stdout == plain


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT, signal.SIGUSR1, signal.SIGHUP])
@pytest.mark.parametrize("everyone", [False, True], ids=["to weir run", "to every process, as by Slurm"])
def test_a_signalled_program_saves_its_checkpoint(env, store, tmp_path, number, everyone):
    key = f"saved-{number}-{everyone}"
    code = ("import os, signal, sys; signal.pthread_sigmask(signal.SIG_BLOCK, [int(sys.argv[1])]);"
            "print(flush=True); signal.sigwait([int(sys.argv[1])]);"
            "os.system(sys.argv[2]); sys.exit(3)")
    save = f"{runs.CURL} -X PUT -d state $AWS_ENDPOINT_URL/data/{key}"
    with subprocess.Popen(runs.command(sys.executable, "-c", code, int(number), save), env=env, stdout=subprocess.PIPE) as job:
        job.stdout.readline()
        for pid in processes(tmp_path) if everyone else [job.pid]:
            os.kill(pid, number)
    assert (job.returncode, read(direct(store), key)) == (3, b"state")


def test_a_terminal_interrupts_the_program_once(env):
    code = ("import signal; signal.pthread_sigmask(signal.SIG_BLOCK, [2]); print('name?', flush=True); print('got', input(), flush=True);"
            "signal.sigwait([2]); print('again', bool(signal.sigtimedwait([2], 0.5)))")
    ours, theirs = pty.openpty()
    seen = b""

    def expect(text):
        nonlocal seen
        while text not in seen:
            assert select.select([ours], [], [], 60)[0], seen
            seen += os.read(ours, 1000)

    words = ["setsid", "--ctty", *runs.command(sys.executable, "-c", code)]
    with subprocess.Popen(words, env=env, stdin=theirs, stdout=theirs, stderr=theirs):
        expect(b"name?")
        os.write(ours, b"x\n")
        expect(b"got x")
        os.write(ours, b"\x03")
        expect(b"from the origin")
    os.close(ours), os.close(theirs)
    assert b"again False" in seen


@pytest.mark.parametrize("how", ["to weir run", "to the group", "to the group, and weir run is late", "by pkill weir"])
def test_a_signal_arrives_once(env, tmp_path, how):
    # Signals are delivered in order, so SIGUSR2 ends the count.
    code = ("import signal; signal.pthread_sigmask(signal.SIG_BLOCK, [10, 12]); print(flush=True)\n"
            "while signal.sigwait([10, 12]) == 10: print('got', flush=True)")
    with subprocess.Popen(runs.command(sys.executable, "-c", code), env=env, stdout=subprocess.PIPE, start_new_session=True) as job:
        job.stdout.readline()
        if "late" in how:
            job.send_signal(signal.SIGSTOP)
        named = [pid for pid in processes(tmp_path) if "weir" in pathlib.Path(f"/proc/{pid}/comm").read_text()]
        for pid in named if "pkill" in how else [-job.pid if "group" in how else job.pid]:
            os.kill(pid, signal.SIGUSR1)
        assert job.stdout.readline() == b"got\n"
        job.send_signal(signal.SIGCONT)
        job.send_signal(signal.SIGUSR2)
        assert job.stdout.read() == b""


def test_a_run_within_a_run_finds_the_origin_and_outlives_it(env, tmp_path):
    inner = shlex.join(runs.command("sh", "-c", f"touch started; until [ -e ended ]; do sleep 0.1; done; {GET} >status", "data/a"))
    outer = run(env, "sh", "-c", f"{inner} >/dev/null 2>errors & until [ -e started ]; do sleep 0.1; done")
    (tmp_path / "ended").touch()
    until("the inner run has ended", lambda: not processes(tmp_path), 20)
    assert ((tmp_path / "status").read_text(), messages(outer.stderr)) == ("200 ", [])
    assert summary((tmp_path / "errors").read_text())["read"] == "1.0 MiB"


def test_a_submitted_job_finds_the_origin_and_is_no_leftover(env):
    env |= {"WEIR_TOKEN": "of a cluster", "NO_PROXY": "127.0.0.1,other"}
    with runs.job(env) as first:
        successor = subprocess.Popen(["cat"], env=first.variables, stdin=subprocess.PIPE)
    with successor:
        assert summary(run(first.variables, *get("data/a")).stderr)["read"] == "1.0 MiB"
        direct_run = run(first.variables | {"HF_ENDPOINT": "changed"}, "env", "-0", flags=["--direct"])
        restored = dict(pair.split("=", 1) for pair in direct_run.stdout.split("\0")[:-1])
        assert (restored, direct_run.stderr) == (env | {"HF_ENDPOINT": "changed", "LC_CTYPE": restored["LC_CTYPE"]}, "")
        assert successor.poll() is None


def test_a_torchrun_of_several_hosts_is_told_how_to_pool(env):
    [message] = messages(run(env, "true", "--nnodes=2").stderr)
    assert "--no-python weir run" in message and messages(run(env, "true", "--nnodes", "1").stderr) == []


def test_a_prefetch_is_in_the_summary_and_a_later_run_can_evict_it(origin, tmp_path):
    origin.make("data", "set/", MIB, count=2)
    origin.set(far_ms=150)
    env = runs.variables(origin.url, tmp_path)
    assert summary(run(env, binary(), "prefetch", "-r", "s3://data/set/").stderr)["origin"] == "2.0 MiB"
    run(env, binary(), "evict", "-r", "s3://data/set/")
    assert summary(run(env, *get("data/set/00000000")).stderr)["origin"] == "1.0 MiB"


def test_no_process_outlives_it(env, tmp_path):
    daemon = "env -i HOME=$HOME setsid sh -c 'trap \"\" TERM; sleep 600 & wait' >/dev/null 2>&1 &"
    run(env, "sh", "-c", daemon)
    assert processes(tmp_path) == {}
    with subprocess.Popen(runs.command("sh", "-c", f"{daemon} echo; sleep 600"), env=env, stdout=subprocess.PIPE) as job:
        job.stdout.readline()
        job.kill()
    until("all have ended", lambda: not processes(tmp_path), 20)
    assert run(env, *get("data/a")).stdout == "200 "


def test_a_crashed_cache_fails_no_call_and_starts_again(env, tmp_path):
    with runs.job(env) as job:
        client = job.s3(retries={"total_max_attempts": 1})
        client.variables = job.variables
        for _ in range(3):
            os.kill(killed := cache_of(tmp_path), signal.SIGKILL)
            assert read(client, "a") == data.content("a", MIB)
            until("it serves again", lambda killed=killed: killed not in processes(tmp_path) and serves(client))
        assert client.get_object(Bucket="data", Key="a")["ResponseMetadata"]["HTTPHeaders"]["cache-status"]
    assert all("the cache has ended" in message for message in messages(job.errors))


def test_two_runs_at_one_time_stay_small_and_unpinned(env, tmp_path):
    with running(env) as first:
        threads = list(pathlib.Path(f"/proc/{cache_of(tmp_path)}/task").iterdir())
        with running(env) as second:
            assert read(first, "a") == read(second, "a") == data.content("a", MIB)
        own = [thread for thread in threads if thread.exists() and not (thread / "comm").read_text().startswith("iou-")]
        assert len(own) <= 24
        assert [os.sched_getaffinity(int(thread.name)) for thread in own] == [os.sched_getaffinity(0)] * len(own)
        status = dict(line.split(":") for line in (threads[0] / "status").read_text().splitlines())
        assert int(status["RssAnon"].split()[0]) < 150_000
    assert messages(first.errors + second.errors) == []


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_another_user_is_refused(env):
    with running(env) as client:
        url = client.variables["WEIR_ENDPOINT"]
        proxied = [*runs.AS_NOBODY, "curl", "-s", "--proxy", client.variables["http_proxy"], f"{client.meta.endpoint_url}/data/a"]
        assert b"only the user" in subprocess.run(proxied, env=env, capture_output=True).stdout
        assert urllib.parse.urlsplit(url).hostname == "127.0.0.1"
        for target in "data/a", "data?list-type=2", "v1/health", "metrics":
            for address in url, url.replace("127.0.0.1", "[::ffff:127.0.0.1]"):
                done = subprocess.run([*runs.AS_NOBODY, "curl", "-s", "-w", "%{http_code}", f"{address}/{target}"], capture_output=True)
                assert done.stdout.endswith(b"403") and b"only the user" in done.stdout
        assert read(client, "a")


def test_no_variable_of_aws_changes(env):
    with runs.job(env) as job:
        assert {name for name, value in job.variables.items() if env.get(name) != value} - {"LC_CTYPE"} == {
            "http_proxy", "HTTP_PROXY", "no_proxy", "NO_PROXY", "HF_ENDPOINT", "WEIR_ENDPOINT", "WEIR_RUN_SAVED"}
    assert job.errors.startswith(runs.UNUSED)


def test_the_origin_and_the_key_may_come_from_a_profile(env, store, tmp_path):
    (tmp_path / ".aws").mkdir()
    keys = "".join(f"{name.lower()} = {value}\n" for name, value in ORIGIN_KEYS.items())
    (tmp_path / ".aws/config").write_text(f"[profile lab]\nendpoint_url = {store}\n{keys}")
    bare = {name: value for name, value in env.items() if name not in (*ORIGIN_KEYS, "AWS_ENDPOINT_URL")}
    done = run({**bare, "AWS_PROFILE": "lab"}, sys.executable, "-c", "import boto3; boto3.client('s3').download_file('data', 'a', 'copy')")
    assert summary(done.stderr)["read"] == "1.0 MiB"


@pytest.mark.parametrize("name", ["AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"])
def test_the_cache_gets_the_programs_ca_bundle(env, tmp_path, name):
    with running({**env, name: str(tmp_path / "ca.crt")}):
        variables = pathlib.Path(f"/proc/{cache_of(tmp_path)}/environ").read_text().split("\0")
    assert f"AWS_CA_BUNDLE={tmp_path}/ca.crt" in variables


def test_renewed_credentials_are_followed(origin, tmp_path):
    origin.make("data", "set/", 1000, count=400)
    origin.set(key_seconds=4)
    (tmp_path / ".aws").mkdir()
    script = tmp_path / "key"
    script.write_text(f"curl -s {origin.url}/_/key | sed 's/^{{/{{\"Version\": 1, /; s/\"Token\"/\"SessionToken\"/'\n"
                      f"echo >>{tmp_path}/asked")
    (tmp_path / ".aws/config").write_text(f"[default]\ncredential_process = sh {script}\n")
    numbers = iter(range(400))
    with running(runs.variables(origin.url, tmp_path, **dict.fromkeys(ORIGIN_KEYS)), at_node=True) as client:
        until("three keys were used", lambda: read(client, f"set/{next(numbers):08}") and (tmp_path / "asked").stat().st_size >= 3)
    assert messages(client.errors) == []


def test_every_write_reaches_the_origin_even_if_the_directory_is_deleted(env, store, tmp_path):
    large = data.content("large", 20 * MIB)
    (tmp_path / "large").write_bytes(large)
    with running(env) as client:
        for key in "before", "after":
            client.put_object(Bucket="data", Key=key, Body=key.encode())
            client.upload_file(tmp_path / "large", "data", f"{key}-large")
            for reader in client, direct(store):
                assert (read(reader, key), read(reader, f"{key}-large"), read(reader, "a")) == (key.encode(), large, data.content("a", MIB))
            if key == "before":
                first = cache_of(tmp_path)
                shutil.rmtree((tmp_path / ".cache").rename(tmp_path / "deleted"), ignore_errors=True)
                until("a new cache serves", lambda first=first: first not in processes(tmp_path) and serves(client))
    [message] = messages(client.errors)
    assert "was deleted" in message


def test_no_bucket_exists_only_in_the_cache(env, store):
    with running(env, at_node=True) as client:
        for call, expected in (client.create_bucket, ["data", "fresh"]), (client.delete_bucket, ["data"]):
            call(Bucket="fresh")
            for lister in client, direct(store):
                assert [bucket["Name"] for bucket in lister.list_buckets()["Buckets"]] == expected


def used_mib(path):
    return int(subprocess.run(["du", "-sm", path], capture_output=True, text=True).stdout.split()[0])


def test_the_cache_keeps_to_its_size(origin, tmp_path):
    origin.make("data", "set/", 2 * MIB, count=200)
    env, most = runs.variables(origin.url, tmp_path), 0
    with running(env, ["--size", "200MiB"]) as client, tempfile.TemporaryFile(dir=tmp_path) as checkpoint:
        os.posix_fallocate(checkpoint.fileno(), 0, 400 * MIB)
        for number in range(200):
            # The job frees space on the same file system, which the cache must not take.
            checkpoint.truncate(4 * MIB * min(100, 199 - number))
            assert len(read(client, f"set/{number:08}")) == 2 * MIB
            most = max(most, used_mib(tmp_path))
    assert 140 <= most <= 210
    # A smaller size also applies to buckets that this job does not read.
    with running(env, ["--size", "100MiB"]):
        until("it has shrunk", lambda: used_mib(tmp_path) <= 100)


def test_an_unfinished_upload_frees_its_space_and_can_be_resumed(env, tmp_path):
    with running(env, at_node=True) as client:
        upload = {"Bucket": "data", "Key": "unfinished"}
        upload["UploadId"] = client.create_multipart_upload(**upload)["UploadId"]
        etag = client.upload_part(**upload, PartNumber=1, Body=bytes(MIB))["ETag"]
    [parts] = tmp_path.rglob("%mu/*")
    with running(env, at_node=True) as client:
        assert not parts.exists()
        client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})
        assert read(client, "unfinished") == bytes(MIB)


def test_a_full_disk_gives_one_message_and_fails_no_call(tmp_path):
    with site(tmp_path) as at:
        disk, env = Volume(at.undo, at.memory / "disk", 512 * MIB, False), runs.variables(at.origin.url, tmp_path)
        at.origin.make("remote", "set/", MIB, count=20)

        def work(client):
            client.put_object(Bucket="remote", Key="new", Body=bytes(MIB))
            assert [len(read(client, key, "remote")) for key in ("new", *(f"set/{n:08}" for n in range(20)))] == [MIB] * 21

        with disk.full(), running(env, ["--disk", disk.path]) as client:
            work(client)
        [message] = messages(client.errors)
        assert "is full" in message and "runs without a cache" in message
        with running(env, ["--disk", disk.path]) as client, disk.full():
            work(client)


def test_each_fault_gives_one_message(env, tmp_path):
    assert run(env, "absent", status=127).stderr == "weir: cannot run absent: no such program\n"
    (tmp_path / "text").touch()
    [message] = messages(run(env, "./text", status=126).stderr)
    assert "cannot run ./text: Permission denied" in message
    for change, text in [({"AWS_SECRET_ACCESS_KEY": "wrong"}, "does not accept the credentials"),
                         (dict.fromkeys(ORIGIN_KEYS, ""), "has found no credentials"),
                         ({"AWS_ENDPOINT_URL": f"http://127.0.0.1:{free_port()}"}, "is unreachable")]:
        done = run({**env, **change}, "sh", "-c", GET.replace("$AWS_ACCESS_KEY_ID", "${AWS_ACCESS_KEY_ID:-other}") + "; true", "data/a")
        [message] = messages(done.stderr)
        assert text in message and done.stdout != "200 " and summary(done.stderr)
    done = run(env, *get("data/a"), flags=["--disk", tmp_path / "text"])
    assert done.stdout == "200 " and len(messages(done.stderr)) == 1
