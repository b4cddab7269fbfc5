"""The wheel that `cargo xtask package wheel` has just built is portable, complete, and loads without any other package."""

import os
import platform
import subprocess
import sys
from pathlib import Path

PROGRAM = """
import importlib.metadata, weir
package = importlib.metadata.distribution("weir")
assert package.version == weir.__version__.replace("-dev", ".dev0")
assert package.entry_points["weir"].group == "fsspec.specs"
assert {"LICENSE", "THIRD-PARTY-NOTICES", "py.typed", "_native.pyi", "torch.py"} <= {file.name for file in package.files}
"""


def test_it_installs_into_an_empty_environment(tmp_path: Path) -> None:
    wheel = max(Path(os.environ["WEIR_PACKAGES"]).glob("weir-*.whl"), key=os.path.getmtime)
    assert "-cp311-abi3-" in wheel.name and f"manylinux_2_17_{platform.machine()}" in wheel.name
    python = tmp_path / "bin/python"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path], check=True)
    subprocess.run([sys.executable, "-m", "pip", "--python", python, "install", "--no-index", wheel], check=True)
    subprocess.run([python, "-I", "-c", PROGRAM], check=True)
