"""The troubleshooting page's commands show each cause of a slow job. The faults are real, and come one at a time.

Waits are checked only against lower bounds: the injected delays. Each test leaves the commands' output in `shown.txt`.
"""

import contextlib
import http.client
import itertools
import json
import os
import shlex
import statistics

import pytest
from faults import PUBLIC, background, run, site
from harness import guide
from harness.losses import until
from harness.node import binary

pytestmark = pytest.mark.root

OBJECTS, SIZE = 400, 128 << 10
FAR_MS, SLOW_ORIGIN_MS, SLOW_DISK_MS = 50, 900, 200


def reading(host, user, keys, pause=0.05, threads=2):
    """Each user has a client address of its own."""
    token = run(binary(), "token", "--dir", host.state.path / "weir", "--user", user)
    address = f"10.74.0.{ord(user[0])}"
    run("ip", "address", "replace", f"{address}/24", "dev", "switch")
    keys = itertools.cycle(keys)

    def read(ended):
        connection = http.client.HTTPSConnection(host.address, PUBLIC, context=host.site.tls, source_address=(address, 0))
        with contextlib.closing(connection):
            while not ended.wait(pause):
                connection.request("GET", f"/s3/{next(keys)}", headers={"Authorization": f"Bearer {token}"})
                answer = connection.getresponse()
                assert answer.read() and answer.status in (200, 503)

    return background(read, threads)


def rows(table):
    return {row["name"]: row for row in table}


@contextlib.contextmanager
def rate_limit(hosts):
    def check(top, trace):
        assert any('"ann" is throttled' in each["problem"] for each in top["problems"])
        assert any(record["totals"]["throttled"] for record in trace)

    hosts[0].weir("rate", "set", "ann", "--requests", 1)
    yield check


@contextlib.contextmanager
def cold_prefix(hosts, wait_ms=FAR_MS):
    def check(top, trace):
        assert all(record["totals"]["misses"] == 1 for record in trace), trace
        # The origin's thread may send a request before a preempted shard begins to wait for it.
        assert statistics.median(record["totals"]["origin_micros"] for record in trace) >= wait_ms * 900
        origins = top["activity"]["origins"]
        assert origins and all(each["name"] == "s3://remote" and each["micros"] >= each["requests"] * wait_ms * 900 for each in origins)

    hosts[0].site.origin.make("remote", "set/", SIZE, count=10 * OBJECTS)
    hosts[0].site.origin.set(far_ms=wait_ms)
    yield check


def slow_origin(hosts):
    return cold_prefix(hosts, SLOW_ORIGIN_MS)


@contextlib.contextmanager
def slow_disk(hosts):
    def check(top, trace):
        disk = rows(top["activity"]["disks"])[path]
        assert disk["host"] == hosts[2].address and disk["micros"] >= SLOW_DISK_MS * 1000
        assert any(record["disk"].endswith(path) and record["totals"]["disk_micros"] >= SLOW_DISK_MS * 900 for record in trace)

    path = str(hosts[2].disk.path / "weir")
    with hosts[2].disk.slow_reads(SLOW_DISK_MS / 1000):
        yield check


@contextlib.contextmanager
def greedy_neighbour(hosts):
    def check(top, _):
        busiest = [top["activity"][table][0]["name"] for table in ("users", "buckets", "clients")]
        assert busiest == ["cy", "ais://plain", "10.74.0.99"]

    assert hosts[0].ask("PUT", "/s3/plain/large", os.urandom(8 << 20)).status == 200
    with reading(hosts[0], "cy", ["plain/large"], pause=0, threads=16):
        yield check


@pytest.mark.big
@pytest.mark.parametrize("cause", [rate_limit, cold_prefix, slow_origin, slow_disk, greedy_neighbour])
def test_top_and_trace_show_the_cause(tmp_path, cause):
    is_cold = cause in (cold_prefix, slow_origin)
    with site(tmp_path) as at:
        front, operator, _ = hosts = at.start_weir([{}, {}, {"served": ["disk"]}])
        for user in "ann", "bo", "cy":
            front.weir("user", "add", user, "--read", "s3://remote", "--read", "ais://plain")
        assert front.ask("PUT", "/s3/plain/small", bytes(SIZE)).status == 200
        at.origin.make("remote", "set/", SIZE, count=OBJECTS)
        front.weir("cache", "set", "s3://remote", "--immutable")
        if not is_cold:
            front.weir("prefetch", "-r", "s3://remote/set/")
        at.origin.set(far_ms=FAR_MS)
        keys = [f"remote/set/{number:08}" for number in range(OBJECTS * (10 if is_cold else 1))]
        with cause(hosts) as check, reading(front, "ann", keys), reading(front, "bo", ["plain/small"], pause=0.2):
            trace = [json.loads(line) for line in operator.weir("trace", "--user", "ann", "--count", 40, "--json").splitlines()]
            assert {(record["user"], record["client"]) for record in trace} == {("ann", "10.74.0.97")}
            top = until("all hosts report", lambda: not (top := operator.top())["activity"]["missing"] and top)
            if problem := {slow_origin: "Slow origin of s3://remote", slow_disk: "Slow disk"}.get(cause):
                until("the warning", lambda: problem in operator.weir("top"))
            [block] = guide.examples("troubleshooting", ["Why is my job slow?"])
            shown = [f"$ {line}\n{operator.weir(*shlex.split(line)[1:])}\n" for line in block.text.splitlines()]
            (tmp_path / "shown.txt").write_text("\n".join(shown).replace(str(at.memory), "/mnt"))
        check(top, trace)
        ann = rows(top["activity"]["users"])["ann"]
        assert (ann["throttled"] > 0, ann["misses"] > 0) == (cause is rate_limit, is_cold)
