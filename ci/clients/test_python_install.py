"""Installs the last commit's Python package as docs/reference/python.md says."""

import os
import pathlib
import subprocess
import sys

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
# The client and its binding, the protocols, placement and TLS. All other crates are the server's.
CRATES = {"python", "client", "ais", "http", "types", "cluster", "tls", "trust"}
PROGRAM = """
import importlib.resources, sys, weir
assert (importlib.resources.files("weir") / "py.typed").is_file()
client = weir.Client(sys.argv[1])
client.create_bucket("ais://installed")
client.write("ais://installed/a", b"content")
assert client.read("ais://installed/a") == b"content"
"""


@pytest.mark.big
@pytest.mark.timeout(1800)
def test_pip_builds_it_from_a_git_url_without_the_server(node, tmp_path):
    def run(*words):
        subprocess.run(words, cwd=tmp_path, env=os.environ | {"CARGO_TARGET_DIR": str(tmp_path / "target"), "PYTHONPATH": ""}, check=True)

    run(sys.executable, "-m", "venv", "venv")
    run("venv/bin/pip", "install", "--no-cache-dir", f"git+{ROOT.as_uri()}#subdirectory=tools/python")
    assert {path.stem.removeprefix("weir_").split("-")[0] for path in tmp_path.glob("target/**/deps/weir*.d")} == CRATES
    # The environment has none of the optional libraries.
    run("venv/bin/python", "-c", PROGRAM, node.url)
