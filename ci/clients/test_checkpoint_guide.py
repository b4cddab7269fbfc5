"""The examples of docs/guide/checkpoints.md as they are printed."""

import importlib.util
import subprocess

import pytest
from harness import guide
from harness.mount import needs_fuse
from test_guide import playground  # noqa: F401

pytestmark = [needs_fuse, pytest.mark.skipif(not importlib.util.find_spec("s3torchconnector"), reason="this environment has no PyTorch")]

LOAD = """
import safetensors.torch, torch, torch.distributed.checkpoint as checkpoints
for step in ["saved/step-1", "saved/step-2"]:
    loaded = {"layer": torch.zeros(1000, 100)}
    checkpoints.load(loaded, checkpoint_id=step)
    assert loaded["layer"].sum() == safetensors.torch.load_file(f"{step}.safetensors")["layer"].sum() == 100_000
"""


def test_the_origin_gets_the_checkpoints_of_the_guide(playground):  # noqa: F811
    try:
        # The host's own node is none of the test's.
        printed = [playground.run(block.text.replace("run --write", "run --write --no-passthrough"), block.language)
                   for block in guide.examples_of("test_checkpoint_guide")]
    finally:
        subprocess.run(["umount", "--lazy", "--quiet", playground.directory / "run"], capture_output=True)
    assert "write-back" in printed[0] and "write-back" not in playground.run("weir cache s3://sample")
    playground.run("weir evict -r s3://sample; weir get -r s3://sample/run-1/ saved --strip-prefix")
    playground.run(LOAD, "python")
