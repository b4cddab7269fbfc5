"""The examples for training in docs/guide/training.md, as printed. One is skipped if this environment lacks a library of it."""

import importlib.util
import re
import subprocess
import sys

import pytest
from harness import guide
from harness.node import search_path
from harness.programs import aws_environment
from harness.shards import Bucket

pytest.importorskip("aistore")

[PLAYGROUND] = guide.examples("start", ["Playground"])
MAKE, *EXAMPLES = guide.examples_of("test_training_guide")
# The name of each example, and a pattern of its output.
PRINTED = {
    "quick_start": r"(100 samples, such as sample \d+\n?){4}",
    "shards": r"(?s).*shard-0\.tar/0000\.cls.*sample 7.*archived 2 objects.*400 .*",
    "webdataset": "400 samples",
    "shard_reader": "400 samples",
    "batch": r"\[('sample \d+'(, )?){3}\]",
    "s3_connector": r"(shard-\d.tar 200 files\n?){4}",
    "lhotse": "8 seconds",
    "tensorflow": "400 samples",
    "sort": "(?s).*",
    "tensorflow_io": "400 samples",
}


def run(url, language, text):
    text = text.replace("http://127.0.0.1:8080", url)
    environment = aws_environment() | {"PATH": search_path(), "WEIR_ENDPOINT": url}
    command = [sys.executable, "-uc", text] if language == "python" else ["sh", "-ec", text]
    done = subprocess.run(command, env=environment, capture_output=True, text=True)
    # tensorflow-io aborts when Python exits.
    assert done.returncode == 0 or "pure virtual method called" in done.stderr, done.stderr
    return done.stdout.strip()


@pytest.fixture(scope="module")
def url(cluster):
    assert PLAYGROUND == ("sh", "weir playground\n")
    run(cluster.url, *MAKE)
    yield cluster.url
    Bucket(cluster.url, "train").destroy()
    run(cluster.url, "sh", "for b in ais://loose ais://texts; do if weir ls | grep -q $b; then weir rmb $b; fi; done")


@pytest.mark.parametrize("example, printed", list(zip(EXAMPLES, PRINTED.values(), strict=True)), ids=list(PRINTED))
def test_example(url, example, printed):
    for library in re.findall(r"^(?:import|from) (?:weir\.)?(\w+)", example[1], re.M):
        if not importlib.util.find_spec(library):
            pytest.skip(f"this environment has no {library}")
    assert re.fullmatch(printed, run(url, *example))
