"""The cost of the default age in a warm, shuffled epoch, beside the rule `--immutable`. It runs only by name:

    pytest perf/figures/age_figures.py -s

The test prints its figures, and asserts only counts and bytes. perf/README.md has the results.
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


def test_epoch(start):
    origin = Origin()
    try:
        origin.make("epoch", "train/", SIZE, count=NAMES)
        node = start("epoch", origins=[origin.url])
        weir("prefetch", "s3://epoch/train/", "--endpoint", node.url)
        origin.set(far_ms=50)
        rates = {}
        # Under the first rule, all copies grow older than the default allows.
        for rule in ("set", "unset"):
            weir("cache", rule, "s3://epoch", "--immutable", "--endpoint", node.url)
            origin.reset()
            before = node.cpu_seconds()
            report = json.loads(weir(
                "load", "get", "--api", "s3", "--endpoint", node.url, "--bucket", "epoch", "--name-prefix", "train/", "--names", NAMES,
                "--size", SIZE, "--connections", 64, "--order", "uniform", "--duration", f"{SECONDS}s", "--quiet", "--json", "-"))
            counts, reads = origin.counts(), report["operations"]
            asked, rates[rule] = counts["heads"] + counts["lists"], reads / SECONDS
            figures = {"reads/s": rates[rule], "CPU µs a read": (node.cpu_seconds() - before) / reads * 1e6,
                       "HEADs": counts["heads"], "pages": counts["lists"], "requests for 100 reads": asked * 100 / reads}
            for what, value in figures.items():
                say(f"{'immutable' if rule == 'set' else 'default'}: {what}", value)
            assert (report["errors"], counts["bytes"]) == (0, 0) and asked * 100 <= reads
        say("default / immutable", rates["unset"] / rates["set"])
    finally:
        origin.stop()
