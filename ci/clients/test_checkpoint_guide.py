"""The examples of docs/guide/checkpoints.md as they are printed."""

import importlib.util
import re
import subprocess

import pytest
from harness import guide
from harness.gate import DENIED, QUICK_ORIGIN, Gate
from harness.minio import direct, minio
from harness.mount import needs_fuse
from harness.node import ORIGIN_KEYS
from test_guide import Terminal, playground  # noqa: F401

RUNBOOK = ["Changes are pending", "Changes are blocked", "Discarding changes", "Changes are held", "Accepting a loss"]
FLUSH = "weir flush s3://sample/run-1/"
# The job of the runbook, which replaces its checkpoint with a file.
ROTATE = "weir put {} s3://sample/run-1/step-2.pt; weir rm s3://sample/run-1/step-1.pt"

LOAD = """
import safetensors.torch, torch, torch.distributed.checkpoint as checkpoints
for step in ["saved/step-1", "saved/step-2"]:
    loaded = {"layer": torch.zeros(1000, 100)}
    checkpoints.load(loaded, checkpoint_id=step)
    assert loaded["layer"].sum() == safetensors.torch.load_file(f"{step}.safetensors")["layer"].sum() == 100_000
"""


@needs_fuse
@pytest.mark.skipif(not importlib.util.find_spec("s3torchconnector"), reason="this environment has no PyTorch")
def test_the_origin_gets_the_checkpoints_of_the_guide(playground):  # noqa: F811
    runbook = guide.examples("checkpoints", RUNBOOK)
    try:
        # The host's own node is none of the test's.
        printed = [playground.run(block.text.replace("run --write", "run --write --no-passthrough"), block.language)
                   for block in guide.examples_of("test_checkpoint_guide") if block not in runbook]
    finally:
        subprocess.run(["umount", "--lazy", "--quiet", playground.directory / "run"], capture_output=True)
    assert "write-back" in printed[0] and "write-back" not in playground.run("weir cache s3://sample")
    playground.run("weir evict -r s3://sample; weir get -r s3://sample/run-1/ saved --strip-prefix")
    playground.run(LOAD, "python")


def follow(terminal, heading):
    return "".join(terminal.run(block.text) for block in guide.examples("checkpoints", [heading]))


def assert_shown(heading, printed):
    """The section's sample output is in `printed`, apart from times, capacities and the parts that `...` leaves out."""
    [sample] = [block.text for block in guide.sections("checkpoints")[heading] if block.language == "text"]
    for line in sample.splitlines():
        pattern = ".*".join(map(re.escape, re.split(r"\.\.\.|[\d.]+ (?:GiB|s)\b", line)))
        assert re.search(pattern, printed), f"{line}\n{printed}"


def test_the_runbook_keeps_the_last_good_checkpoint(start, scratch, tmp_path):
    pytest.importorskip("boto3")
    (tmp_path / "good").write_bytes(bytes(8 << 20))
    (tmp_path / "denied").write_bytes(DENIED.ljust(8 << 20))
    with minio(scratch) as url, Gate(url) as gate:
        origin = direct(url)
        origin.create_bucket(Bucket="sample")
        node = start("runbook", origins=[gate.url], environment=ORIGIN_KEYS | QUICK_ORIGIN, mountpaths=3)
        terminal = Terminal(tmp_path, node.url)

        def at_origin():
            return [row["Key"] for row in origin.list_objects_v2(Bucket="sample")["Contents"]]

        follow(terminal, "Enabling write-back")
        terminal.run(f"weir put good s3://sample/run-1/step-1.pt; {FLUSH}")
        with gate.closed():
            terminal.run(ROTATE.format("denied"))
            assert_shown("Changes are pending", follow(terminal, "Changes are pending"))
        assert_shown("Changes are blocked", terminal.run(f"! {FLUSH}"))
        assert_shown("Discarding changes", follow(terminal, "Discarding changes"))
        assert (tmp_path / "step-2.pt").read_bytes().startswith(DENIED)
        assert_shown("Changes are held", terminal.run(f"! {FLUSH}"))
        follow(terminal, "Changes are held")
        assert at_origin() == ["run-1/step-1.pt"]

        with gate.closed():
            terminal.run(ROTATE.format("good"))
            node.stop()
        for disk in node.mountpaths[:2]:
            disk.rename(f"{disk}.away")
        node.start()
        assert_shown("Accepting a loss", terminal.run(f"! {FLUSH}"))
        for disk in node.mountpaths[:2]:
            terminal.run(f"mv {disk}.away {disk}; weir mountpath enable {disk}")
        [accept] = guide.examples("checkpoints", ["Accepting a loss"])
        assert_shown("Changes are held", terminal.run(f"! {accept.text}"))
        follow(terminal, "Changes are held")
        assert at_origin() == ["run-1/step-1.pt", "run-1/step-2.pt"]
        node.stop()
