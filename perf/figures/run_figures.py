"""The cost of the proxy of `weir run` in warm reads from an HTTPS origin, beside reads at `WEIR_ENDPOINT`. It runs only by name:

    pytest perf/figures/run_figures.py -s

The test prints its figures, and asserts only counts and bytes. Decision 120 has the results.
"""

import resource
import statistics
import subprocess

import pytest
from harness import runs
from harness.node import cpu_seconds
from test_run_proxy import site, world  # noqa: F401

ROUNDS = 3


@pytest.mark.parametrize(("size", "count"), [(4096, 10_000), (110_000, 5000), (8 << 20, 200)])
def test_warm_reads(site, size, count):  # noqa: F811
    site.origin.put_object(**site.at("a"), Body=bytes(size))
    with runs.job(site.env | {"CURL_CA_BUNDLE": site.ca}, ["--immutable", f"s3://{site.bucket}"]) as job:
        site.cache(job.s3())
        site.seen()
        own = [pid for pid, words in runs.processes(site.home).items() if pid == job.process.pid or "run-process cache" in words]

        def times():
            return sum(map(cpu_seconds, own)), sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

        def micros(endpoint):
            """The CPU time of Weir and of the client for one read."""
            before, url = times(), f"{job.variables[endpoint]}/{site.bucket}/a?x-id=[1-{count}]"
            done = subprocess.run(f"{runs.CURL} -Z --parallel-max 8 -w '%{{size_download}} ' -o /dev/null '{url}'", shell=True,
                                  env=job.variables, capture_output=True, text=True, check=True)
            assert done.stdout.split() == [str(size)] * count
            return [(after - earlier) / count * 1e6 for earlier, after in zip(before, times(), strict=True)]

        rounds = [micros("AWS_ENDPOINT_URL") + micros("WEIR_ENDPOINT") for _ in range(ROUNDS)]
    assert site.seen() == []
    proxy, client, node, plain_client = map(statistics.median, zip(*rounds, strict=True))
    print(f"{size} bytes: Weir {proxy:.0f} us by proxy, {node:.0f} at the node; curl {client:.0f} with TLS, {plain_client:.0f} without")
