"""Looks at the files of a running node."""

import glob
import pathlib
from collections.abc import Iterable


def found(directories: Iterable[pathlib.Path], pattern: str) -> list[pathlib.Path]:
    """The paths that match `pattern` in these directories. `Path.glob` would fail if the node removed a directory meanwhile."""
    return [top / name for top in directories for name in glob.glob(pattern, root_dir=top, recursive=True, include_hidden=True)]
