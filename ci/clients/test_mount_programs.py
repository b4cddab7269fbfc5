"""The examples of docs/guide/mount.md as they are printed, and the savers that come with PyTorch."""

import importlib.util
import os
import subprocess
import sys

import pytest
from harness import guide
from harness.mount import needs_fuse
from harness.node import search_path
from harness.wire import metric

pytestmark = [needs_fuse, pytest.mark.skipif(not importlib.util.find_spec("torch"), reason="this environment has no PyTorch")]

MORE = """
import torch.distributed.checkpoint as checkpoints
checkpoints.save(weights, checkpoint_id="work/step-1", no_dist=True)
"""
LOAD = """
import numpy, safetensors.torch, torch, torch.distributed.checkpoint as checkpoints
loaded = {"layer": torch.zeros(1000, 100)}
checkpoints.load(loaded, checkpoint_id="work/step-1", no_dist=True)
layers = [loaded, torch.load("work/model.pt"), safetensors.torch.load_file("work/model.safetensors"), numpy.load("work/arrays.npz")]
assert [float(each["layer"].sum()) for each in layers] == [100_000] * 4
"""


def test_the_guide_s_examples_and_distributed_checkpoints(start, tmp_path):
    node = start()
    variables = os.environ | {"PATH": search_path(), "WEIR_ENDPOINT": node.url}

    def run(*command):
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr[-3000:]
        return done.stdout

    first, saver, last = guide.examples_of("test_mount_programs")
    try:
        # The host's own node is none of the test's.
        assert run("bash", "-ec", first.text.replace("--write", "--write --no-passthrough")).endswith("a weir holds water back\n")
        run(sys.executable, "-c", saver.text + MORE)
        run("bash", "-ec", last.text)
    finally:
        subprocess.run(["umount", "--lazy", "--quiet", tmp_path / "work"], capture_output=True)
    run("weir", "get", "-r", "ais://work", "work")
    run(sys.executable, "-c", LOAD)
    stored = sum(path.stat().st_size for path in (tmp_path / "work").rglob("*") if path.is_file())
    assert metric(node.port, "weir_client_received_bytes_total") == stored, "each byte is sent once"
