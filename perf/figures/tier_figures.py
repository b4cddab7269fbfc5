"""Figures of a node in front of a paced origin, each beside the same requests sent directly. It runs only by name:

    pytest perf/figures/tier_figures.py -s

The tests print their figures, and assert only counts and bytes. perf/reports/origin has the results.

Aims, beside direct requests: 0.95 of the rate of PUTs and 0.97 of cold GETs, 1.1 times the time for 1 GiB, and 1.2 times to the
first byte. One cold GiB is 7 times as fast if the origin limits each connection. Transfers take 64 MiB of memory. A rate limit is
used to 0.9, with 2 % refusals. An outage gives 503 within 35 s, raises the p99 of warm GETs by a tenth, and is over 5 s after the
origin returns.
"""

import json
import signal
import statistics
import subprocess
import time

import pytest
from harness.data import MIB
from harness.figures import say
from harness.node import binary
from harness.origin import Origin
from harness.readers import Read, together, wait_for
from harness.wire import once

pytestmark = pytest.mark.timeout(900)
GIB = 1 << 30
ROUNDS = 3
PACED = {"total": 200 * MIB, "delay_ms": 5, "keep": 0}


@pytest.fixture
def origin():
    server = Origin(**PACED)
    server.make("tier")
    yield server
    server.stop()


@pytest.fixture
def node(start, origin):
    made = start("tier", mountpaths=1, origins=[origin.url], buffers=512)
    assert once(made.port, "HEAD", "/tier").status == 200
    yield made
    made.stop()
    subprocess.run(["rm", "-rf", made.base], check=True)


def load(mode, url, prefix, count, size, connections=16, more=None):
    """The report of `weir load`: one request for each of `count` names, unless `more` has other flags."""
    command = [binary(), "load", mode, "--api", "s3", "--endpoint", url, "--bucket", "tier", "--name-prefix", prefix,
               "--names", count, "--size", size, "--connections", connections, "--order", "sequential", "--quiet",
               "--timeout", "300s", "--json", "-", *(more or ["--operations", count])]
    report = json.loads(subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True).stdout)
    assert report["errors"] == 0, report
    return report


def weir(url, *words):
    return subprocess.run([binary(), *words, "--endpoint", url], capture_output=True, text=True, check=True).stdout


def test_puts(node, origin):
    for size, count, connections in ((10 * MIB, 96, 16), (GIB, 1, 1)):
        def seconds(url, size=size, count=count, connections=connections):
            return load("put", url, "put/", count, size, connections)["seconds"]

        say(f"PUT of {size >> 20} MiB, {connections} clients, rate relative to direct",
            [seconds(origin.url) / seconds(node.url) for _ in range(ROUNDS)])


def test_cold_gets(node, origin):
    ratios = []
    for turn in range(ROUNDS):
        origin.make("tier", f"{turn}/", MIB, count=2000)
        direct = load("get", origin.url, f"{turn}/", 2000, MIB)["seconds"]
        origin.reset()
        ratios.append(direct / load("get", node.url, f"{turn}/", 2000, MIB)["seconds"])
        assert origin.counts()["get_total"] == 2000
    say("2,000 cold GETs of 1 MiB, 16 clients, rate relative to direct", ratios)


def test_100_readers_of_one_object(node, origin):
    # At the usual pace the readers would need 20 GiB/s together.
    origin.set(total=25 * MIB)
    origin.make("tier", "one/", GIB, count=1, etag="opaque")
    direct = Read(origin.port, "/tier/one/00000000", size=GIB)
    origin.reset()
    seconds = load("get", node.url, "one/", 1, GIB, 100, ["--operations", 100])["seconds"]
    say("100 readers of one cold GiB, time relative to direct", [seconds / direct.last])
    say("bytes from the origin, relative to the object", [origin.counts()["bytes"] / GIB])


def test_first_byte(node, origin):
    origin.make("tier", "first/", MIB, count=100)
    paths = [f"/tier/first/{n:08}" for n in range(100)]
    say("first byte of a cold object, time relative to direct",
        [Read(node.port, path).first / Read(origin.port, path).first for path in paths])


@pytest.mark.parametrize("mib", [1, 16, 64, 256, 1024])
def test_an_origin_that_limits_each_connection(node, origin, mib):
    origin.set(conn=25 * MIB)
    origin.make("tier", "limited/", mib * MIB, count=ROUNDS, etag="opaque")
    direct = Read(origin.port, "/tier/limited/00000000", size=mib * MIB).last
    say(f"one cold object of {mib} MiB, speed relative to one direct GET",
        [direct / Read(node.port, f"/tier/limited/{n:08}", size=mib * MIB).last for n in range(ROUNDS)])


@pytest.mark.parametrize("work", ["puts", "download"])
def test_memory(node, origin, work):
    origin.set(total=0)
    origin.make("tier", "huge", 16 * GIB, etag="opaque")
    idle = node.rss()
    if work == "puts":
        load("put", node.url, "memory/", 16, GIB)
    else:
        weir(node.url, "prefetch", "s3://tier/huge")
        assert origin.counts()["bytes"] >= 16 * GIB
    say(f"{work} of 16 GiB, MiB of memory above idle", [(node.rss("VmHWM") - idle) / MIB])


def test_prefetch_of_100000_objects(assemble, origin):
    origin.set(delay_ms=0)
    origin.make("tier", "many/", 4096, count=100_000)
    cluster = assemble("prefetch", origins=[origin.url], mountpaths=1)
    weir(cluster.url, "prefetch", "s3://tier/many/")
    counts = origin.counts()
    cluster.stop()
    print(f"\nprefetch: {counts['lists']} LISTs, {counts['heads']} HEADs, {counts['get_total']} GETs")
    assert counts["lists"] <= 101 and (counts["heads"], counts["get_total"]) == (0, 100_000)


def test_an_origin_that_limits_requests(assemble, origin):
    origin.make("tier", "rate/", 4096, count=100_000)
    cluster = assemble("rate", origins=[origin.url], mountpaths=1)
    assert once(cluster.gateways[0].port, "HEAD", "/tier").status == 200
    origin.set(rate=200)
    report = load("get", cluster.url, "rate/", 100_000, 4096, 48, ["--warmup", "30s", "--duration", "30s"])
    counts = origin.counts()
    shares = [sum(1 for _ in target.mountpaths[0].glob("@aws/tier/%ob/rate/*")) for target in cluster.targets]
    cluster.stop()
    say("share of the allowed rate, in seconds 30 to 60", [report["requests_per_second"] / 200])
    say("percent of requests refused", [100 * counts["calls"].get("refused", 0) / counts["get_total"]])
    say("requests of each target, relative to the mean", [share / statistics.mean(shares) for share in shares])


@pytest.mark.parametrize("outage", ["refuses", "hangs"])
def test_an_origin_that_is_down(node, origin, outage):
    origin.make("tier", "warm/", 4096, count=1000)
    origin.make("tier", "cold", 4096)
    load("get", node.url, "warm/", 1000, 4096)

    def warm_p99(seconds):
        flags = ["--rate", 2000, "--warmup", "2s", "--duration", f"{seconds}s"]
        report = load("get", node.url, "warm/", 1000, 4096, more=flags)
        # The median of the seconds: one pause of the host would decide the p99 of a whole run.
        return statistics.median(second["latency_us"]["p99"] for second in report["per_second"] if second["requests"])

    def cold_seconds():
        begin = time.monotonic()
        assert once(node.port, "GET", "/tier/cold", timeout=300).status == 503
        return time.monotonic() - begin

    before = warm_p99(20)
    if outage == "hangs":
        origin.process.send_signal(signal.SIGSTOP)
    else:
        origin.stop()
    during, refused = together([lambda: warm_p99(58), cold_seconds])
    if outage == "hangs":
        origin.process.send_signal(signal.SIGCONT)
    else:
        origin.__init__(origin.port)
        origin.make("tier", "cold", 4096)
    begin = time.monotonic()
    wait_for(lambda: once(node.port, "GET", "/tier/cold").status == 200, 120)
    say(f"origin {outage}: p99 of warm GETs relative to before", [during / before])
    say("seconds until a cold GET gets 503", [refused])
    say("seconds from the origin's return to the first cold GET", [time.monotonic() - begin])


def test_keys_that_live_a_minute(start, origin):
    origin.set(key_seconds=60)
    origin.make("tier", "keys/", 100, count=20_000)
    nowhere = "/nonexistent/aws"
    environment = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{origin.url}/_/key", "AWS_EC2_METADATA_DISABLED": "true",
                   "AWS_CONFIG_FILE": nowhere, "AWS_SHARED_CREDENTIALS_FILE": nowhere, "AWS_ACCESS_KEY_ID": ""}
    node = start("keys", origins=[origin.url], environment=environment, origin_fields={"credentials": "aws"})
    report = load("get", node.url, "keys/", 20_000, 100, more=["--rate", 20, "--duration", "600s"])
    calls = origin.counts()["calls"]
    print(f"\n10 minutes: {report['requests']} cold GETs, {calls['keys']} keys, {calls.get('expired', 0)} expired ones sent")
