"""The accelerator's utilisation in MLPerf Storage's DLIO, directly and under `weir run`. `python perf/page dlio` runs it.

`DLIO_SOURCE` is a checkout of mlcommons/DLIO_local_changes. The sizes and times are those of RetinaNet, with fewer files.
"""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
from collections.abc import Sequence

from harness import runs
from harness.figures import save_result, scale
from harness.origin import Origin

RATE, FAR_MS = 50_000_000, 30
WORKLOAD = {
    "framework": "pytorch", "workflow.checkpoint": False, "workflow.evaluation": False,
    "storage.storage_type": "s3", "storage.storage_root": "data", "storage.storage_options.storage_library": "s3dlio",
    "dataset.data_folder": "retinanet", "dataset.format": "jpeg", "dataset.record_length_bytes": 322_957,
    "dataset.num_files_train": scale(2400, trial=240), "dataset.num_files_eval": 0, "dataset.num_samples_per_file": 1,
    "dataset.num_subfolders_train": 0, "dataset.num_subfolders_eval": 0,
    "reader.data_loader": "pytorch", "reader.batch_size": 24, "reader.read_threads": 1,
    "reader.file_shuffle": "seed", "reader.sample_shuffle": "seed", "train.epochs": 3, "train.computation_time": 0.04755,
}


def dlio(origin: Origin, home: pathlib.Path, trains: bool, before: Sequence[str] = ()) -> None:
    settings = WORKLOAD | {"workflow.generate_data": not trains, "workflow.train": trains, "output.folder": home}
    command = [sys.executable, "-m", "dlio_benchmark.main", *(f"++workload.{key}={value}" for key, value in settings.items())]
    home.mkdir()
    # If DLIO finds sudo, it drops the whole host's page cache before each epoch.
    variables = runs.variables(origin.url, home, PYTHONPATH=os.environ["DLIO_SOURCE"], PATH=pathlib.Path(sys.executable).parent)
    subprocess.run([*before, *command], env=variables, cwd=home, check=True)


def test_retinanet(tmp_path: pathlib.Path) -> None:
    with contextlib.ExitStack() as undo:
        origin = Origin()
        undo.callback(origin.stop)
        origin.make("data")
        dlio(origin, tmp_path / "generate", trains=False)
        origin.set(total=RATE, far_ms=FAR_MS)
        result = {}
        for way, flags in ("direct", None), ("default", []), ("immutable", ["--immutable", "s3://data"]):
            origin.reset()
            dlio(origin, home := tmp_path / way, True, [] if flags is None else runs.command(flags=["--disk", home / "cache", *flags]))
            metric = json.loads((home / "summary.json").read_text())["metric"]
            result[way] = {"utilisation": metric["train_au_percentage"], "bytes": origin.counts()["bytes"]}
        save_result(result)
