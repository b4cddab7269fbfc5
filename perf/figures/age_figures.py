"""The cost of the default age in a warm, shuffled epoch, beside the rule `--immutable`. It runs only by name:

    pytest perf/figures/age_figures.py -s

The tests print their figures, and assert only counts and bytes. perf/README.md has the results. With WEIR_OLD, the path of a
`weir` whose copies do not age, hot GETs are compared with that program.
"""

import json
import os
import subprocess

import pytest
from harness.figures import say
from harness.node import binary
from harness.origin import Origin

pytestmark = pytest.mark.timeout(3600)
NAMES, SIZE, SECONDS = 100_000, 1024, int(os.environ.get("WEIR_EPOCH_SECONDS", "300"))


def weir(*words):
    return subprocess.run([binary(), *map(str, words)], capture_output=True, text=True, check=True).stdout


@pytest.fixture
def origin():
    server = Origin()
    yield server
    server.stop()


def read(node, names, size, seconds):
    """Reads objects in random order. Returns their number, and the node's CPU time for one in microseconds."""
    before = node.cpu_seconds()
    report = json.loads(weir(
        "load", "get", "--api", "s3", "--endpoint", node.url, "--bucket", "epoch", "--name-prefix", "train/", "--names", names,
        "--size", size, "--connections", 64, "--order", "uniform", "--duration", f"{seconds}s", "--warmup", "0s", "--quiet", "--json", "-"))
    assert report["errors"] == 0, report
    return report["requests"], (node.cpu_seconds() - before) / report["requests"] * 1e6


def test_epoch(start, origin):
    origin.make("epoch", "train/", SIZE, count=NAMES)
    node = start("epoch", origins=[origin.url])
    weir("prefetch", "s3://epoch/train/", "--endpoint", node.url)
    origin.set(far_ms=50)
    rates = {}
    # Under the first rule, all copies grow older than the default allows.
    for rule, change in (("immutable", "set"), ("default", "unset")):
        weir("cache", change, "s3://epoch", "--immutable", "--endpoint", node.url)
        origin.reset()
        reads, cost = read(node, NAMES, SIZE, SECONDS)
        counts = origin.counts()
        asked, rates[rule] = counts["heads"] + counts["lists"], reads / SECONDS
        figures = {"reads/s": rates[rule], "CPU µs a read": cost, "HEADs": counts["heads"], "pages": counts["lists"],
                   "requests for 100 reads": asked * 100 / reads}
        for what, value in figures.items():
            say(f"{rule}: {what}", value)
        assert counts["bytes"] == 0 and asked * 100 <= reads
    say("default / immutable", rates["default"] / rates["immutable"])
    node.stop()


@pytest.mark.skipif("WEIR_OLD" not in os.environ, reason="WEIR_OLD names no older program")
def test_hot_gets(start, origin, monkeypatch):
    origin.make("epoch", "train/", 4096, count=100)
    nodes = [start("new", mountpaths=1, origins=[origin.url])]
    with monkeypatch.context() as patch:
        patch.setenv("WEIR_BIN", os.environ["WEIR_OLD"])
        nodes.append(start("old", mountpaths=1, origins=[origin.url]))
    costs = {node: [] for node in nodes}
    for turn in range(10):
        for node in nodes[:: 1 if turn % 2 else -1]:
            costs[node].append(read(node, 100, 4096, 2)[1])
    # The first round fills the caches.
    new, old = (costs[node][1:] for node in nodes)
    say("CPU µs of a hot GET", new)
    say("relative to the older program", [this / that for this, that in zip(new, old, strict=True)])
