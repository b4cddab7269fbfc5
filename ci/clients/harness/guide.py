"""The examples in the pages of docs/guide, and the tests that run them."""

import re
import textwrap
from typing import NamedTuple

from .node import ROOT

PAGES, EXAMPLES = ROOT / "docs/guide", ROOT / "docs/examples"
# Blocks in these languages are the content of files, or output. Every other block is an example that a test must run.
FILES = ("toml", "yaml", "ini", "json", "go", "nginx", "text")
# The page and the sections of each test file besides test_guide.py. None stands for the whole page. A test file accounts
# for all examples that it gets, so a new example in one of its sections either runs or fails that test.
SECTIONS = {
    "test_production_guide": ("start", ["Production setup", "Administration", "Adding hosts"]),
    "test_training_guide": ("training", ["Quick start", "Packing and shuffling shards"]),
    "test_python_lightning": ("training", ["Lightning"]),
    "test_python_trainer": ("training", ["Hugging Face Trainer"]),
    "test_serving_guide": ("serving", ["Caching the Hugging Face Hub"]),
    "test_mount_programs": ("mount", ["Reading and writing"]),
    "test_checkpoint_guide": ("checkpoints", None),
    "test_etl_guide": ("etl", None),
    "test_replacing_a_host": ("hosts", ["Manual replacement"]),
    "test_sessions": ("identity", ["Temporary credentials (STS)"]),
    "test_providers": ("identity", ["OpenID Connect (OIDC)"]),
    "test_activity": ("troubleshooting", None),
    "test_server": ("minio", None),
    "test_run_programs": ("run", ["On a laptop or workstation", "In a container"]),
    "test_directories": ("run", ["Directories and mounts", "Warm-up"]),
    "test_run_slurm": ("run", ["Under Slurm or torchrun"]),
    # These are in ci/xtask/rigs.
    "test_install": ("kubernetes", ["Installation", "Reading from a pod"]),
    "test_csi": ("mount", ["Kubernetes CSI driver"]),
    "test_life": ("kubernetes", ["Rolling upgrade", "Scaling", "Pod and volume failures"]),
    "test_hosts": ("hosts", ["Rolling restart", "Renewing certificates", "Replacing a host"]),
    "test_recovery": ("recovery", ["Backups", "Restoring a cluster"]),
}


class Block(NamedTuple):
    language: str
    text: str


def sections(page):
    """The fenced blocks below each heading of a page."""
    found, heading = {}, ""
    for part in re.finditer(r"^#+ ([^\n]*)|^ *```(\w*)\n(.*?)^ *```$", (PAGES / f"{page}.md").read_text(), re.M | re.S):
        if part[1]:
            heading = part[1]
        else:
            found.setdefault(heading, []).append(Block(part[2], textwrap.dedent(part[3])))
    return found


def examples(page, headings=None):
    """The commands and programs of these sections, in their order."""
    found = sections(page)
    return [block for heading in headings or found for block in found[heading] if block.language not in FILES]


def examples_of(test):
    """The examples that this test file must run."""
    return examples(*SECTIONS[test])


def commands_in(name):
    """The commands that the opening comment of a file in docs/examples shows."""
    return "".join(re.findall(r"^(?:|#|//|--)(?: {4,5}|\t)((?:weir|GOOS=)\S* .*\n)", (EXAMPLES / name).read_text(), re.M))
