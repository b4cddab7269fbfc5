"""The request fees of warm, shuffled reads, relative to those without a cache. It runs only by name:

    pytest perf/figures/fee_figures.py -s

The origin counts the requests. perf/reports/fees has the results.
"""

import json
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness.figures import say
from harness.node import weir
from harness.tier import Tier

pytestmark = pytest.mark.timeout(900)
TTL_SECONDS, PERIODS, GETS_PER_PAGE = 4, 12, 12.5


@pytest.fixture(scope="module", params=[1, 4])
def cluster(assemble, origin, request):
    return assemble(f"fees-{request.param}", hosts=request.param, mountpaths=1, origins=[origin.url])


@pytest.mark.parametrize("density, pages, fee_max", [(6, 20, 1.05), (30, 6, 1.05), (200, 3, 0.5)])
def test_warm_reads(cluster, origin, density, pages, fee_max):
    """Within one TTL, the reads touch `density` of the thousand keys on each page."""
    tier, rate = Tier(cluster.nodes[0].port, origin, f"fees-{len(cluster.nodes)}-{density}"), density * pages / TTL_SECONDS
    origin.make(tier.bucket, "train/", 1, count=pages * 1000)
    tier.rule(max_age=f"{TTL_SECONDS}s")
    numbers = random.Random(1).sample(range(pages * 1000), min(density * PERIODS, 1000) * pages)

    def read(number, at=0):
        time.sleep(max(0, at - time.monotonic()))
        assert tier.s3("GET", f"train/{number:08}").status == 200

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(read, numbers))
        time.sleep(TTL_SECONDS)
        origin.reset()
        began = time.monotonic()
        list(pool.map(read, numbers, [began + turn / rate for turn in range(len(numbers))]))
    counts = origin.counts()
    fee = (counts["heads"] + GETS_PER_PAGE * counts["lists"]) / len(numbers)
    say(f"{len(cluster.nodes)} targets, density {density}: {len(numbers)} reads, {counts['lists']} pages, {counts['heads']} HEADs", fee)
    assert counts["get_total"] == 0 and fee <= fee_max
    shown = json.loads(weir(cluster.url, "cache", f"s3://{tier.bucket}", "--json"))["buckets"][0]
    assert (shown["hit_requests"], shown["revalidation_reads"]) == (len(numbers), counts["heads"])
