"""The runs of one user share one cache on each disk: its bytes, its size, and the commands that fill, list and clean it."""

import concurrent.futures
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys

import pytest
from faults import Volume, background, site
from harness import data, runs
from harness.losses import until
from harness.minio import direct, minio
from harness.node import binary
from harness.origin import Origin
from harness.runs import messages, processes, run, summary
from harness.wire import once

MIB = 1 << 20
IMMUTABLE = ["--immutable", "s3://data"]


@pytest.fixture
def origin():
    server = Origin()
    yield server
    server.stop()


@pytest.fixture
def env(origin, tmp_path):
    yield runs.variables(origin.url, tmp_path)
    until("no process is left", lambda: not processes(tmp_path), 20)


def read(client, key, bucket="data"):
    return client.get_object(Bucket=bucket, Key=key)["Body"].read()


def read_all(pattern):
    """A program that reads the keys of a pattern of curl."""
    return "sh", "-c", f'{runs.CURL} --fail --fail-early "$AWS_ENDPOINT_URL/{pattern}" >/dev/null'


def used_mib(path):
    return int(subprocess.run(["du", "-sk", path], capture_output=True, text=True).stdout.split()[0]) / 1024


def caches(home):
    return [pid for pid, words in processes(home).items() if "run-process cache" in words]


def outside(env, *words):
    return json.loads(subprocess.check_output([binary(), "--json", "cache", *map(str, words)], env=env))


def cached(env, *words):
    return {row["directory"]: row["objects"] for row in outside(env, "ls", *words)["directories"]}


def test_eight_runs_at_once_fetch_the_data_once(origin, env, tmp_path):
    origin.make("data", "set/", MIB, count=40)
    origin.set(far_ms=20)
    flags = [IMMUTABLE, [], ["--max-age", "1m"], ["--size", "1GiB"]] * 2
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        done = list(pool.map(lambda flags: run(env, *read_all("data/set/[00000000-00000039]"), flags=flags), flags))
    assert [(summary(each.stderr)["read"], messages(each.stderr)) for each in done] == [("40.0 MiB", [])] * 8
    assert origin.counts()["bytes"] == 40 * MIB and used_mib(tmp_path) < 40 + 16


def test_each_run_has_its_own_rules(origin, env):
    origin.make("data")
    with runs.job(env, IMMUTABLE) as frozen, runs.job(env) as exact, runs.job(env, ["--max-age", "1h"]) as timed:
        for body in b"first", b"other":
            assert once(origin.port, "PUT", "/data/key", body=body).status == 200
            assert read(frozen.s3(), "key") == b"first"
            if body == b"other":
                with runs.job(env, ["--max-age", "1h"]) as later:
                    assert read(later.s3(), "key") == body
            assert read(exact.s3(), "key") == read(exact.s3(exact.variables["WEIR_ENDPOINT"]), "key") == body
            assert read(timed.s3(), "key") in {b"first", body}


@pytest.mark.parametrize("is_parallel", [True, False])
def test_a_run_never_reads_with_the_key_of_another(scratch, tmp_path, is_parallel):
    with minio(scratch) as url, contextlib.ExitStack() as first:
        direct(url).create_bucket(Bucket="data")
        direct(url).put_object(Bucket="data", Key="key", Body=b"confidential")
        env = runs.variables(url, tmp_path)
        assert read(first.enter_context(runs.job(env, IMMUTABLE)).s3(), "key") == b"confidential"
        if not is_parallel:
            first.close()
        for change in {"AWS_SECRET_ACCESS_KEY": "wrong"}, {"AWS_ACCESS_KEY_ID": "other"}, {"AWS_ACCESS_KEY_ID": ""}:
            script = f"{runs.CURL} $AWS_ENDPOINT_URL/data/key; curl -s $WEIR_ENDPOINT/data/key; weir cat s3://data/key; true"
            out = run(env | change, "sh", "-c", script, flags=IMMUTABLE).stdout
            assert out.count("<Error>") == 2 and "confidential" not in out


def test_a_notebook_loses_no_call_while_other_runs_come_and_go(origin, env, tmp_path):
    origin.make("data", "large", 8 * MIB)
    origin.make("data", "set/", 1000, count=20)
    expected, calls = once(origin.port, "GET", "/data/large").body, []

    def short_run():
        process = subprocess.Popen(runs.command("sh", "-c", 'echo; read status; exit "$status"', flags=IMMUTABLE), env=env, text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True)
        process.stdout.readline()
        return process

    # The notebook's cache is a child of the first short run.
    first = short_run()
    with runs.job(env) as notebook:
        client = notebook.s3(retries={"total_max_attempts": 1})

        def work(ended):
            while not ended.is_set():
                calls.append(read(client, "large") == expected and len(read(client, f"set/{len(calls) % 20:08}")) == 1000)

        with background(work):
            for number in range(20):
                with first if number == 0 else short_run() as process:
                    match number % 4:
                        case 0:
                            os.killpg(process.pid, signal.SIGKILL)
                        case 1:
                            process.kill()
                        case status:
                            print(status - 2, file=process.stdin, flush=True)
        assert len(caches(tmp_path)) == 1
    assert calls and all(calls) and messages(notebook.errors) == []


def test_a_download_outlasts_the_cache(origin, env, tmp_path):
    """Slurm kills every process of a job, so also the cache that this job has started for others."""
    origin.make("data", "large", 64 * MIB)
    expected = once(origin.port, "GET", "/data/large").body
    with runs.job(env) as job:
        for _ in range(2):
            body = job.s3(retries={"total_max_attempts": 1}).get_object(Bucket="data", Key="large")["Body"]
            start = body.read(MIB)
            os.kill(killed := until("a cache runs", lambda: caches(tmp_path))[0], signal.SIGKILL)
            assert start + body.read() == expected
            until("it has ended", lambda killed=killed: killed not in caches(tmp_path))


def test_one_size_bounds_the_caches_of_all_origins_and_identities(origin, env, tmp_path):
    with contextlib.ExitStack() as undo:
        undo.callback((other := Origin()).stop)
        for each in origin, other:
            each.make("data", "set/", MIB, count=150)
        envs, sizes = [env, env | {"AWS_ACCESS_KEY_ID": "other"}, env | {"AWS_ENDPOINT_URL": other.url}], []

        def measure(ended):
            while not ended.wait(0.05):
                sizes.append(used_mib(tmp_path))

        def epoch(env):
            run(env, *read_all("data/set/[00000000-00000149]"), flags=["--size", "128MiB"])

        with background(measure), concurrent.futures.ThreadPoolExecutor(3) as pool:
            epoch(env)
            list(pool.map(epoch, envs))
            epoch(envs[2])
    assert 90 <= max(sizes) <= 128


def test_an_empty_cache_is_small(env, tmp_path):
    with runs.job(env):
        assert used_mib(tmp_path) < 16


def test_the_cache_shrinks_when_the_program_fills_the_disk(tmp_path):
    with site(tmp_path) as at:
        disk = Volume(at.undo, at.memory / "disk", 512 * MIB, False).path
        at.origin.make("remote", "set/", 2 * MIB, count=150)
        room = shutil.disk_usage(disk).free
        with runs.job(runs.variables(at.origin.url, tmp_path), ["--disk", disk]) as job, open(disk / "checkpoint", "wb") as file:
            client = job.s3()
            assert all(len(read(client, f"set/{number:08}", "remote")) == 2 * MIB for number in range(150))
            assert room / 3 < used_mib(disk) * MIB < room * 0.55
            for size in range(32 * MIB, room - 64 * MIB, 32 * MIB):
                until("there is space", lambda: shutil.disk_usage(disk).free > 40 * MIB, 20)
                os.posix_fallocate(file.fileno(), 0, size)
        assert messages(job.errors) == []


def test_the_copies_of_an_earlier_release_are_adopted_or_removed(origin, env, tmp_path):
    origin.make("data", "set/", MIB, count=4)
    run(env, *read_all("data/set/[00000000-00000003]"))
    # 0.6.0 wrote no record, and made a further slot for each parallel run.
    [slot] = tmp_path.glob(".cache/weir-*/*-0")
    (slot / "record").unlink()
    for number in 1, 2:
        subprocess.run(["cp", "-a", slot, f"{str(slot)[:-1]}{number}"], check=True)
    assert summary(run(env, *read_all("data/set/[00000000-00000003]")).stderr)["origin"] == "0 B"
    assert len(list(tmp_path.glob(".cache/weir-*/*-[0-9]"))) == 1


def test_a_prefetch_serves_the_next_run(origin, env):
    origin.make("data", "set/", 1000, count=30)
    origin.make("data", "settled", 1000)
    origin.make("data", "model", MIB)
    with runs.job(env, ["--prefetch", "s3://data/set", "--prefetch", "s3://data/model", "--prefetch", "s3://absent/a"]) as job:
        until("all is cached", lambda: cached(env) == {"s3://data/": 1, "s3://data/set/": 30})
        until("the prefetches have ended", lambda: not any("run-process prefetch" in words for words in processes(env["HOME"]).values()))
    [warning] = messages(job.errors)
    assert "cannot prefetch s3://absent/a" in warning
    assert summary(run(env, *read_all("data/set/[00000000-00000029]")).stderr)["origin"] == "0 B"


def test_a_list_is_prefetched_and_its_missing_keys_are_named(origin, env, tmp_path):
    origin.make("data", "set/", 100, count=300)
    absent = [f"absent-{number}" for number in range(150)]
    lines = [*(f"{number:08}" for number in range(298)), "", "./00000298", "s3://data/set/00000299", "directory/", *absent]
    (tmp_path / "list").write_text("\r\n".join(lines), encoding="utf-16")
    errors = run(env, binary(), "prefetch", "s3://data/set", "--from", "list", status=1).stderr
    named = [line.split(": ")[1] for line in errors.splitlines() if line.startswith("not loaded")]
    assert named == [f"s3://data/set/{key}" for key in absent]
    assert cached(env) == {"s3://data/set/": 300}
    assert "fetched 0 of 1 keys" in run(env, binary(), "prefetch", "--from", "-", given="s3://data/set/00000001\n").stdout
    assert "name their bucket" in run(env, binary(), "prefetch", "--from", "list", status=1).stderr


@pytest.mark.parametrize("is_in_use", [False, True])
def test_the_cache_is_listed_and_cleaned(origin, env, tmp_path, is_in_use):
    assert cached(env) == {}
    for name in "train/", "train2/", "test/":
        origin.make("data", name, MIB, count=3)
    (files := tmp_path / "files").mkdir()
    (files / "a").write_bytes(data.content("a", 1000))
    with contextlib.ExitStack() as undo:
        if is_in_use:
            undo.enter_context(runs.job(env))
        run(env, *read_all("data/{train,train2,test}/[00000000-00000002]"))
        run(env, binary(), "prefetch", "-r", files, flags=["--immutable", files])
        assert cached(env) == {"s3://data/test/": 3, "s3://data/train/": 3, "s3://data/train2/": 3, f"{files}/": 1}
        assert {row["origin"] for row in outside(env, "ls")["directories"]} == {origin.url, "file system"}
        assert outside(env, "clean", "s3://data/train", files)["bytes"] == 3 * MIB + 1000
        assert cached(env) == {"s3://data/test/": 3, "s3://data/train2/": 3} and cached(env, "s3://data/test") == {"s3://data/test/": 3}
        outside(env, "clean")
        assert cached(env) == {} and used_mib(tmp_path) < 4
    assert run(env, sys.executable, "-c", "import boto3; boto3.client('s3').download_file('data', 'test/00000000', 'copy')")
