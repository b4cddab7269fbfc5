"""The examples of docs/TRAINING.md, run as they are printed. An example is skipped if this environment lacks a library of it."""

import importlib.util
import os
import re
import subprocess
import sys

import pytest
from harness.node import ROOT, binary
from harness.programs import aws_environment
from harness.shards import Bucket

pytest.importorskip("aistore")

BLOCKS = re.findall(r"^```(\w+)\n(.*?)^```$", (ROOT / "docs/TRAINING.md").read_text(), re.M | re.S)
PLAYGROUND, MAKE, *EXAMPLES = BLOCKS
# The name of each example, and a pattern of its output.
PRINTED = {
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
    environment = aws_environment() | {"PATH": f"{os.path.dirname(os.path.abspath(binary()))}:{os.environ['PATH']}"}
    command = [sys.executable, "-uc", text] if language == "python" else ["sh", "-c", text]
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


@pytest.mark.parametrize("example, printed", list(zip(EXAMPLES, PRINTED.values(), strict=True)), ids=list(PRINTED))
def test_example(url, example, printed):
    for library in re.findall(r"^(?:import|from) (\w+)", example[1], re.M):
        if not importlib.util.find_spec(library):
            pytest.skip(f"this environment has no {library}")
    assert re.fullmatch(printed, run(url, *example))
