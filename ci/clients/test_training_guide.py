"""The examples for training in docs/guide/training.md and docs/examples. One is skipped if this environment lacks a library of it."""

import importlib.util
import os
import re
import subprocess
import sys

import pytest
from harness import guide
from harness.node import ROOT, search_path
from harness.programs import aws_environment, program
from harness.shards import Bucket
from test_run_programs import store, twice

__all__ = ["store"]

pytest.importorskip("aistore")

[PLAYGROUND] = guide.examples("start", ["Playground"])
QUICK_START, SHARDS = guide.examples_of("test_training_guide")
# The programs of docs/examples, and a pattern of each one's output.
PRINTED = {
    "webdataset_shards.py": "400 samples",
    "aistore_shards.py": "400 samples",
    "aistore_batch.py": r"\[('sample \d+'(, )?){3}\]",
    "s3_connector.py": r"(shard-\d.tar 200 files\n?){4}",
    "lhotse_cuts.py": "8 seconds",
    "tensorflow_shards.py": "400 samples",
    "tensorflow_records.py": "400 samples",
}


def run(url, *command):
    environment = aws_environment() | {"PATH": f"{os.path.dirname(sys.executable)}:{search_path()}", "WEIR_ENDPOINT": url}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True)
    # tensorflow-io aborts when Python exits.
    assert done.returncode == 0 or "pure virtual method called" in done.stderr, done.stderr
    return done.stdout.strip()


def need_libraries(source):
    for library in re.findall(r"^(?:import|from) (?:weir\.)?(\w+)", source, re.M):
        if not importlib.util.find_spec(library):
            pytest.skip(f"this environment has no {library}")


@pytest.fixture(scope="module")
def url(cluster):
    assert PLAYGROUND == ("sh", "weir playground\n")
    run(cluster.url, sys.executable, guide.EXAMPLES / "make_shards.py")
    yield cluster.url
    Bucket(cluster.url, "train").destroy()
    run(cluster.url, "sh", "-ec", "for b in ais://loose ais://texts; do if weir ls | grep -q $b; then weir rmb --force $b; fi; done")


def test_the_guide(url):
    need_libraries(QUICK_START.text)
    printed = run(url, sys.executable, "-c", QUICK_START.text.replace("http://127.0.0.1:8080", url))
    assert re.fullmatch(r"(100 samples, such as sample \d+\n?){4}", printed)
    assert re.search(r"shard-0\.tar/0000\.cls.*sample 7.*archived 2 objects.*400 ", run(url, "sh", "-ec", SHARDS.text), re.S)


@pytest.mark.parametrize("name", PRINTED)
def test_example(url, name):
    need_libraries((guide.EXAMPLES / name).read_text())
    run(url, "sh", "-ec", guide.commands_in(name))
    assert re.fullmatch(PRINTED[name], run(url, sys.executable, guide.EXAMPLES / name))


def test_the_query_reads_from_the_cache_in_its_second_run(store, tmp_path):
    twice(store, tmp_path, program("duckdb"), "-unsigned", "-csv", "-c", f".read {guide.EXAMPLES / 'query.sql'}")
