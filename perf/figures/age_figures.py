"""The cost of revalidation in warm reads, beside the rule `--immutable`. It runs only by name:

    pytest perf/figures/age_figures.py -s

The tests print their figures, and assert only counts and bytes. perf/reports/ttl has the results. With WEIR_OLD, the path of an
older `weir`, hot GETs are compared with that program.

Aims for a TTL of a minute: 0.95 of the rate under `--immutable`, one request to the origin per 100 reads, and no more CPU time
for a hot GET. By default, 64 readers of an object of 64 MiB may take 1.1 times as long as under `--immutable`.
"""

import json
import os
import time

import pytest
from harness.figures import say
from harness.node import weir
from harness.readers import Read, together
from harness.tier import with_ttl

pytestmark = pytest.mark.timeout(3600)
NAMES, SIZE, SECONDS = 100_000, 1024, int(os.environ.get("WEIR_EPOCH_SECONDS", "300"))
TURN_SECONDS = 3


def read(node, bucket, names, size, seconds, seed):
    """Reads objects in random order. Returns their number, and the node's CPU time for one in microseconds."""
    before = node.cpu_seconds()
    report = json.loads(weir(
        node.url, "load", "get", "--api", "s3", "--bucket", bucket, "--name-prefix", "train/", "--names", names,
        "--size", size, "--connections", 64, "--order", "uniform", "--seed", seed, "--duration", f"{seconds}s", "--warmup", "0s",
        "--quiet", "--json", "-"))
    assert report["errors"] == 0, report
    return report["requests"], (node.cpu_seconds() - before) / report["requests"] * 1e6


def test_epoch(start, origin):
    """Two nodes take short turns, so that changes in the host's speed reach both."""
    origin.make("epoch", "train/", SIZE, count=NAMES)
    nodes = {rule: start(rule, origins=[origin.url]) for rule in ("ttl", "immutable")}
    with_ttl(nodes["ttl"])
    weir(nodes["immutable"].url, "cache", "set", "s3://epoch", "--immutable")
    for node in nodes.values():
        weir(node.url, "prefetch", "s3://epoch/train/")
    origin.set(far_ms=50)
    origin.reset()
    origin_cpu = origin.cpu_seconds()
    reads, cpu = dict.fromkeys(nodes, 0), dict.fromkeys(nodes, 0.0)
    for turn in range(SECONDS // TURN_SECONDS // 2):
        for rule in list(nodes)[:: 1 if turn % 2 else -1]:
            count, cost = read(nodes[rule], "epoch", NAMES, SIZE, TURN_SECONDS, turn)
            reads[rule], cpu[rule] = reads[rule] + count, cpu[rule] + count * cost
    for rule, node in nodes.items():
        say(f"{rule}: reads/s", reads[rule] / SECONDS * 2)
        say(f"{rule}: CPU µs a read", cpu[rule] / reads[rule])
        node.stop()
    counts = origin.counts()
    asked = counts["heads"] + counts["lists"]
    figures = {"HEADs": counts["heads"], "pages": counts["lists"], "requests for 100 reads": asked * 100 / reads["ttl"],
               "CPU seconds of the origin": origin.cpu_seconds() - origin_cpu,
               "TTL / immutable": reads["ttl"] / reads["immutable"]}
    for what, value in figures.items():
        say(what, value)
    assert counts["bytes"] == 0 and asked * 100 <= reads["ttl"]


@pytest.mark.parametrize("hosts", [1, 3])
def test_readers_of_a_large_object(assemble, origin, hosts):
    cluster, size, readers = assemble("large", hosts=hosts, origins=[origin.url]), 64 << 20, 64
    origin.set(far_ms=50)
    origin.make("large", "weights", size)

    def seconds():
        began = time.monotonic()
        together([lambda n=n: Read(cluster.nodes[n % hosts].port, "/large/weights", size=size) for n in range(readers)])
        return time.monotonic() - began

    seconds(), seconds()
    ratios, heads = [], []
    for turn in range(9):
        taken = {}
        for verb in ("set", "unset")[:: 1 if turn % 2 else -1]:
            weir(cluster.url, "cache", "set", "s3://large", "--immutable")
            weir(cluster.url, "cache", verb, "s3://large", "--immutable")
            origin.reset()
            taken[verb] = seconds()
            heads += [origin.counts()["heads"]] * (verb == "unset")
            assert origin.counts()["bytes"] == 0
        ratios.append(taken["unset"] / taken["set"])
    cluster.stop()
    say(f"{hosts} hosts: seconds under --immutable", taken["set"])
    say(f"{hosts} hosts: time by default, relative to that", ratios)
    say(f"{hosts} hosts: HEADs for {readers} readers", heads)


@pytest.mark.skipif("WEIR_OLD" not in os.environ, reason="WEIR_OLD names no older program")
def test_hot_gets(start, origin, monkeypatch):
    origin.make("hot", "train/", 4096, count=100)
    nodes = [with_ttl(start("new", mountpaths=1, origins=[origin.url]))]
    with monkeypatch.context() as patch:
        patch.setenv("WEIR_BIN", os.environ["WEIR_OLD"])
        nodes.append(start("old", mountpaths=1, origins=[origin.url]))
    costs = {node: [] for node in nodes}
    for turn in range(10):
        for node in nodes[:: 1 if turn % 2 else -1]:
            costs[node].append(read(node, "hot", 100, 4096, 2, turn)[1])
    # The first round fills the caches.
    new, old = (costs[node][1:] for node in nodes)
    say("CPU µs of a hot GET", new)
    say("relative to the older program", [this / that for this, that in zip(new, old, strict=True)])
