"""The hub's other clients download through a cluster. `hub_programs/install.sh` installs them."""

import os
import subprocess
from pathlib import Path

import pytest
from harness import data
from harness.cluster import Cluster
from harness.hub import Hub

pytestmark = pytest.mark.big

INSTALLED = Path(__file__).parents[2] / "target/hub-programs"
SNAPSHOT = "import sys, huggingface_hub; huggingface_hub.snapshot_download(sys.argv[1])"
# Each command takes the name of a repository.
PROGRAMS = {
    "python-0.24": [INSTALLED / "python-0.24.7/bin/python", "-c", SNAPSHOT],
    "python-0.36": [INSTALLED / "python-0.36.0/bin/python", "-c", SNAPSHOT],
    "javascript": ["node", INSTALLED / "js/download.mjs"],
    "rust": [INSTALLED / "crate/debug/hub-download"],
    "llama": [INSTALLED / "llama/bin/llama-completion", "--hf-repo"],
}
# llama.cpp sends only tokens of this length.
ACCEPTED, REFUSED, OF_ORIGIN = (f"hf_{word:x<34}" for word in ("accepted", "refused", "origin"))
WEIGHTS = ["tiny-Q4_K_M-00001-of-00002.gguf", "tiny-Q4_K_M-00002-of-00002.gguf"]


@pytest.fixture(scope="module")
def site(scratch):
    """The first node trusts loopback. The second one asks every caller for a credential."""
    hub = Hub()
    auth = {"tokens": True, "trusted_networks": [{"network": "127.0.0.0/8", "user": "lab", "access": "read"}]}
    cluster = Cluster(scratch("programs"), hosts=3, token_key="a key for the tokens of this test", mountpaths=1, shards=1, auth=auth)
    strict = cluster.nodes[1].config
    strict.write_text(strict.read_text().replace("127.0.0.0/8", "192.0.2.0/24"))
    hub.name_in(*cluster.nodes, token=OF_ORIGIN)
    try:
        cluster.start()
        yield hub, cluster.nodes
    finally:
        cluster.stop()


def downloaded(program, repository, node, token, home):
    """The files that the program has after its run, and what it has printed."""
    command = PROGRAMS[program]
    if not all(part.exists() for part in command if isinstance(part, Path)):
        pytest.skip(f"{program} is not installed: .ci/run night clients installs it")
    endpoint = f"{node.url}/v1/hf"
    if program == "llama" and token and not token.startswith("hf_"):
        endpoint, token = endpoint.replace("://", f"://user:{token}@"), None
    variables = {"PATH": os.environ["PATH"], "HOME": str(home), "HF_HUB_CACHE": str(home / "cache"), "HF_ENDPOINT": endpoint,
                 "HF_HUB_DISABLE_TELEMETRY": "1", **({"HF_TOKEN": token} if token else {})}
    done = subprocess.run([*command, repository], env=variables, stdin=subprocess.DEVNULL, capture_output=True, timeout=120, check=False)
    files = {str(path.relative_to(snapshot)): path.read_bytes()
             for snapshot in home.glob("cache/*/snapshots/*") for path in snapshot.rglob("*") if path.is_file()}
    # llama.cpp goes on to load the weights, which are no model.
    assert program == "llama" or (done.returncode == 0) == bool(files), done.stderr
    return files, done.stderr.decode(errors="replace")


@pytest.mark.parametrize("caller", ["public", "accepted by the hub", "accepted by Weir", "refused by the hub", "unknown to Weir"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_a_program_gets_the_files_that_its_caller_may_read(site, program, caller, tmp_path):
    hub, (trusting, strict, _) = site
    name = f"org/{program}-{caller.replace(' ', '-')}"
    files = {path: data.content(name + path, 1 << 20) for path in WEIGHTS}
    if program != "llama":
        files |= {"config.json": b"{}", "empty": b"", "a b/é.txt": b"odd"}
    hub.add(name, files, tokens=None if caller in ("public", "unknown to Weir") else {ACCEPTED, OF_ORIGIN})
    node, token, expected = {
        "public": (trusting, None, files),
        "accepted by the hub": (trusting, ACCEPTED, files),
        "accepted by Weir": (strict, strict.token(), files),
        "refused by the hub": (trusting, REFUSED, {}),
        "unknown to Weir": (strict, None, {}),
    }[caller]
    got, said = downloaded(program, name, node, token, tmp_path)
    assert got == expected, said
