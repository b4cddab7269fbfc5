"""The time of one user's listing and of a probe, beside another user who lists on 100 connections. It needs root, and runs only by name:

    pytest perf/figures/fairness_figures.py -s

perf/reports/lister has the results.
"""

import contextlib
import http.client
import statistics
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from faults import PUBLIC, background, run, site
from harness.figures import say, timed
from harness.losses import until
from harness.node import binary

pytestmark = pytest.mark.root
CONNECTIONS, KEYS, SAMPLES, SLOWDOWN_MAX = 100, 1000, 30, 5


def connect(host, token):
    """A function that sends requests on one connection."""
    connection = http.client.HTTPSConnection(host.address, PUBLIC, timeout=120, context=host.site.tls)

    def ask(target, method="GET", body=None):
        connection.request(method, target, body, {"Authorization": f"Bearer {token}"})
        answer = connection.getresponse()
        text = answer.read()
        assert answer.status == 200, text

    return ask


def sample(call):
    """The milliseconds of some calls, with pauses between them."""
    times = []
    for _ in range(SAMPLES):
        time.sleep(0.1)
        times.append(1000 * timed(call))
    return times


@contextlib.contextmanager
def greedy_lister(host, token, bucket):
    pages = []

    def list_forever(ended):
        ask = connect(host, token)
        while not ended.is_set():
            ask(f"/s3/{bucket}?list-type=2")
            pages.append(time.monotonic())

    with ThreadPoolExecutor(CONNECTIONS) as pool, background(lambda ended: list(pool.map(list_forever, [ended] * CONNECTIONS))):
        until("all connections list", lambda: len(pages) > CONNECTIONS)
        yield
    say("  the greedy user's pages per second", len(pages) / (pages[-1] - pages[0]))


def test_a_listing_beside_a_greedy_user(tmp_path):
    with site(tmp_path) as at:
        first, second, _ = at.start_weir()
        token = run(binary(), "token", "--dir", first.state.path / "weir", "--subject", "greedy")
        s3, ask, slowdowns = first.s3(retries=False), connect(first, token), []
        at.origin.make("remote", "", 1, count=KEYS)
        for number in range(KEYS):
            ask(f"/s3/plain/{number:08}", "PUT", b"x")

        def list_one():
            assert s3.list_objects_v2(Bucket="plain", MaxKeys=1)["KeyCount"] == 1

        for place, host, bucket in ("the same", first, "plain"), ("another", second, "plain"), ("the same", first, "remote"):
            say(f"greedy at {place} gateway, {bucket} bucket: quiet listing, ms", quiet := sample(list_one))
            with greedy_lister(host, token, bucket):
                say("  listing, ms", busy := sample(list_one))
                probe = connect(host, token)
                say("  probe, ms", sample(lambda probe=probe: probe("/v1/health?in_service=true")))
            slowdowns.append(statistics.median(busy) / statistics.median(quiet))
            say("  slowdown", slowdowns[-1])
        assert max(slowdowns) <= SLOWDOWN_MAX
