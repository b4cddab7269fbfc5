"""`weir run --immutable` and `--max-age` before MinIO: which reads they spare a revalidation, and what the summary advises."""

import contextlib
import itertools
import os
import shlex
import signal
import subprocess
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import runs
from harness.losses import until
from harness.minio import direct, minio
from harness.node import binary
from harness.wire import once

BUCKETS = (f"rules-{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def store(scratch):
    with minio(scratch) as url:
        yield url


class Site:
    """A new bucket, and a user with an empty cache."""

    def __init__(self, store, home):
        self.origin, self.bucket, self.env = direct(store), next(BUCKETS), runs.variables(store, home)
        self.uri = f"s3://{self.bucket}"
        self.origin.create_bucket(Bucket=self.bucket)

    def put(self, body, *keys):
        for key in keys:
            self.origin.put_object(Bucket=self.bucket, Key=key, Body=body)

    @contextlib.contextmanager
    def running(self, *flags_of_runs):
        """Yields a run for each list of flags. They start together, and have their `errors` at the end."""
        with contextlib.ExitStack() as stack:
            all_ = [Run(self, flags) for flags in flags_of_runs]
            for run in all_:
                stack.enter_context(run.process)
            for run in all_:
                run.port = urllib.parse.urlsplit(run.process.stdout.readline().strip()).port
            yield all_
            for run in all_:
                print(file=run.process.stdin, flush=True)
            for run in all_:
                run.errors = run.process.communicate(timeout=120)[1]
                assert run.process.returncode == 0, run.errors

    def cache(self, run, *keys):
        """Reads the keys until the cache has them."""
        for key in keys:
            until(f"{key} is cached", lambda key=key: run.get(key).header("cache-status") != "weir; fwd=miss")


class Run:
    def __init__(self, site, flags):
        self.site, words = site, runs.command("sh", "-c", "echo $WEIR_ENDPOINT; read end; true", flags=flags)
        self.process = subprocess.Popen(words, env=site.env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                        text=True)

    def get(self, key):
        return once(self.port, "GET", f"/{self.site.bucket}/{urllib.parse.quote(key)}")

    def stale(self, keys):
        return [key for key in keys if self.get(key).body == b"old"]

    def weir(self, *words):
        command = [binary(), "--endpoint", f"http://127.0.0.1:{self.port}", *words]
        return subprocess.run(command, env=self.site.env, capture_output=True, text=True, check=True).stdout


@pytest.fixture
def site(store, tmp_path):
    yield Site(store, tmp_path)
    until("no process is left", lambda: not runs.processes(tmp_path), 20)


def warm_then_change(site, keys):
    site.put(b"old", *keys)
    with site.running([]) as [run]:
        site.cache(run, *keys)
    site.put(b"new", *keys)


def test_a_directory_is_immutable_from_the_first_read_and_for_one_run(site):
    keys = ["train/a", "train/deep/b", "val/a", "train2/a", "trainer", "val.txt"]
    warm_then_change(site, keys)
    flags = ["--immutable", f"{site.uri}/train", "--immutable", f"{site.uri}/val/", "--immutable", "s3://absent"]
    with site.running(flags) as [run]:
        assert run.stale(keys) == keys[:3]
    assert runs.messages(run.errors) == []
    with site.running([]) as [run]:
        assert run.stale(keys) == []


def test_one_object_is_immutable_without_its_neighbours(site):
    keys = ["model.bin", "model.bin.tmp", "model.bi", "model.bin2/a"]
    warm_then_change(site, keys)
    with site.running(["--immutable", f"{site.uri}/model.bin"]) as [run]:
        assert "model.bin (only this key)" in run.weir("cache")
        assert run.stale(keys) == ["model.bin"]


def test_a_ttl_begins_and_ends_with_its_run(site):
    warm_then_change(site, ["a"])
    for ttl in "1m", "24h":
        with site.running(["--max-age", ttl]) as [run]:
            assert f"after a TTL of {ttl}" in run.weir("cache")
            assert run.get("a").body == b"new"
    with site.running(["--max-age", "24h"]) as [run]:
        site.put(b"old", "b")
        site.cache(run, "b")
        site.put(b"new", "b")
        assert run.stale(["b"]) == ["b"]
    with site.running([]) as [run]:
        assert run.stale(["b"]) == []


def test_the_rules_outlast_a_crash_of_the_cache(site, tmp_path):
    warm_then_change(site, ["a"])
    with site.running(["--immutable", site.uri]) as [run]:
        [cache] = [pid for pid, words in runs.processes(tmp_path).items() if "run-process cache" in words]
        os.kill(cache, signal.SIGKILL)
        until("it serves again", lambda: cache not in runs.processes(tmp_path) and run.get("a").body == b"old")


def pool(hosts, *flags):
    return ["--hosts", hosts, "--job", "rules", "--address", "127.0.0.1", *flags]


def test_every_host_of_a_pool_has_the_rules_and_the_waits_of_all(site):
    fixed, other = ([f"{directory}/{number}" for number in range(9)] for directory in ("fixed", "other"))
    site.put(b"old", *fixed, *other)
    with site.running(*[pool(3, "--immutable", f"{site.uri}/fixed/")] * 3) as hosts:
        for run in hosts:
            assert "immutable" in run.weir("cache")
        site.cache(hosts[0], *fixed, *other)
        site.put(b"new", *fixed)
        assert [run.stale(fixed) for run in hosts] == [fixed] * 3
    for run in hosts:
        assert (runs.messages(run.errors), runs.summary(run.errors)["pool"]) == ([], "3")
        assert runs.waits(run.errors) == {f"{site.uri}/other/": (9, f"weir run --immutable {site.uri}/other/")}


@pytest.mark.parametrize("flag", ["--immutable", "--max-age"])
def test_hosts_with_different_flags_share_no_cache(site, flag):
    keys = [str(number) for number in range(8)]
    site.put(b"old", *keys)
    value = site.uri if flag == "--immutable" else "1h"
    with site.running(pool(2, "--wait", "5s", flag, value), pool(2, "--wait", "5s")) as (lenient, exact):
        for run in lenient, exact:
            site.cache(run, *keys)
        site.put(b"new", *keys)
        assert (lenient.stale(keys), exact.stale(keys)) == (keys, [])
    for run in lenient, exact:
        [message] = runs.messages(run.errors)
        assert "caches alone" in message and "--immutable" in message


def test_hosts_with_different_identities_share_no_cache(site):
    with ThreadPoolExecutor(2) as both:
        keys = [{}, {"AWS_ACCESS_KEY_ID": "other"}]
        done = both.map(lambda key: runs.run(site.env | key, "true", flags=pool(2, "--wait", "3s")), keys)
        messages = [message for one in done for message in runs.messages(one.stderr)]
    assert len(messages) == 2 and sum("the key differs" in message for message in messages) == 1


def test_the_summarys_flag_can_be_pasted(site):
    directory = "it's $(touch x) *;/"
    site.put(b"old", directory + "a")
    with site.running([]) as [run]:
        site.cache(run, directory + "a")
    [(_, remedy)] = runs.waits(run.errors).values()
    assert shlex.split(remedy) == ["weir", "run", "--immutable", f"{site.uri}/{directory}"]
    with site.running(shlex.split(remedy)[2:]) as [run]:
        assert run.get(directory + "a").header("cache-status") == "weir; hit"
    assert runs.waits(run.errors) == {}


def test_the_summary_gives_no_advice_against_a_change_or_a_choice(site):
    site.put(b"old", "logs/a")
    with site.running(["--max-age", "0"]) as [run]:
        site.cache(run, "logs/a")
    assert runs.waits(run.errors) == {f"{site.uri}/logs/": (1, None)}
    with site.running([]) as [run]:
        run.get("logs/a")
        site.put(b"new", "logs/a")
        assert run.stale(["logs/a"]) == []
    assert runs.waits(run.errors) == {f"{site.uri}/logs/": (1, "changed")}


@pytest.mark.parametrize("flags", [["--immutable", "data/train"], ["--immutable", "s3://data/*"], ["--max-age", "60"],
                                   ["--immutable", "s3://data"] * 101])
def test_wrong_flags_start_nothing(site, tmp_path, flags):
    assert flags[0] in runs.run(site.env, "touch", "started", flags=flags, status=2).stderr
    assert list(tmp_path.iterdir()) == []
