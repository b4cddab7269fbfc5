"""pandas, pyarrow and PyTorch on `weir://` URLs."""

import contextlib
import io
import subprocess
import sys

import fsspec
import pytest

torch = pytest.importorskip("torch", reason="needs PyTorch: cargo xtask test runs it")
import pandas
import pyarrow.dataset
import pyarrow.fs
import pyarrow.parquet
import torch.distributed.checkpoint as checkpoint

ROOT = "weir://ais/libraries"
FRAME = pandas.DataFrame({"number": range(1000), "group": ["a", "b"] * 500})

pytestmark = pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")


@pytest.fixture(scope="module", autouse=True)
def fs(node):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("WEIR_ENDPOINT", node.url)
        fs = fsspec.filesystem("weir")
        fs.client.create_bucket("ais://libraries")
        yield fs


@pytest.fixture
def reports(monkeypatch):
    """The errors of finalizers. Lost files do not fail this process."""
    texts = []
    monkeypatch.setattr("weir._losses._unclosed", set())
    monkeypatch.setattr("weir._losses._raise_on_return", lambda *_, is_seen: None)
    monkeypatch.setattr("weir._losses.unraised", [])
    monkeypatch.setattr(sys, "unraisablehook", lambda report: texts.append(str(report.exc_value)))
    return texts


@pytest.mark.parametrize("suffix", ["csv", "csv.gz", "csv.zip", "parquet", "feather", "pickle", "json"])
def test_pandas(suffix):
    kind, url = suffix.split(".")[0], f"{ROOT}/frame.{suffix}"
    getattr(FRAME, f"to_{kind}")(url)
    assert getattr(pandas, f"read_{kind}")(url)[FRAME.columns].equals(FRAME)


def test_a_partitioned_dataset(fs):
    for _ in range(2):
        FRAME.to_parquet(f"{ROOT}/parts", partition_cols=["group"], existing_data_behavior="delete_matching")
    assert sorted(pandas.read_parquet(f"{ROOT}/parts")["number"]) == list(range(1000))
    dataset = pyarrow.dataset.dataset("ais/libraries/parts", filesystem=fs, partitioning="hive")
    assert dataset.count_rows(filter=pyarrow.dataset.field("group") == "a") == 500


@pytest.mark.filterwarnings("ignore:torch.distributed is")
def test_checkpoints():
    weights, loaded = torch.rand(5_000_000), {"weights": torch.zeros(1000)}
    with fsspec.open(f"{ROOT}/model.pt", "wb") as file:
        torch.save(weights, file)
    with fsspec.open(f"{ROOT}/model.pt") as file:
        assert torch.load(file).equal(weights)
    checkpoint.save({"weights": weights[:1000]}, checkpoint_id=f"{ROOT}/step")
    checkpoint.load(loaded, checkpoint_id=f"{ROOT}/step")
    assert loaded["weights"].equal(weights[:1000])


def test_a_library_that_fails_halfway_publishes_nothing(fs, reports):
    class Broken:
        def __str__(self):
            raise ZeroDivisionError

        __reduce__ = __str__

    with pytest.raises(ZeroDivisionError):
        pandas.DataFrame({"a": [1, 2, Broken()]}).to_csv(f"{ROOT}/half/a.csv", chunksize=1)
    with pytest.raises(ZeroDivisionError), fsspec.open(f"{ROOT}/half/a.pt", "wb") as file:
        torch.save([torch.ones(9), Broken()], file)
    table = pyarrow.table(FRAME)
    with pytest.raises(ZeroDivisionError), pyarrow.parquet.ParquetWriter("ais/libraries/half/a", table.schema, fs) as writer:
        writer.write(table)
        raise ZeroDivisionError
    pyarrow.parquet.ParquetWriter("ais/libraries/half/a", table.schema, fs).write(table)
    assert "never closed" in reports[0]
    assert fs.find(f"{ROOT}/half") == []


@pytest.mark.parametrize("options", [{"compression": "gzip"}, {"compression": "zstd", "buffer_size": 99}, {"buffer_size": 99}])
@pytest.mark.parametrize("is_text", [False, True])
def test_a_dropped_stream_publishes_nothing(fs, reports, options, is_text):
    def write(text, fails):
        stream = arrow.open_output_stream(path, **options)
        stream = io.TextIOWrapper(stream) if is_text else stream
        with contextlib.suppress(ZeroDivisionError):
            stream.write(text if is_text else text.encode())
            if fails:
                raise ZeroDivisionError
            stream.close()

    arrow, path = pyarrow.fs.PyFileSystem(pyarrow.fs.FSSpecHandler(fs)), "ais/libraries/stream"
    write("whole", fails=False)
    write("half", fails=True)
    assert arrow.open_input_stream(path, **options).read() == b"whole" and "never closed" in reports[0]


def test_a_file_that_a_loaders_worker_keeps_open_fails_the_program():
    code = """import fsspec, torch
fs, logs = fsspec.filesystem('weir'), []
list(torch.utils.data.DataLoader([1], num_workers=1, worker_init_fn=lambda _: logs.append(fs.open('ais/libraries/log', 'w'))))"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 1 and "ais://libraries/log was not written" in done.stderr


def test_a_crash_does_not_publish_a_compressed_stream(fs):
    code = """import fsspec, pyarrow
stream = pyarrow.CompressedOutputStream(fsspec.filesystem('weir').open('ais/libraries/half.gz', 'wb'), 'gzip')
stream.write(b'half')
1 / 0"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 1 and "ZeroDivisionError" in done.stderr and not fs.exists(f"{ROOT}/half.gz")


POOLS = """
import atexit, fsspec, glob, os, sys
def keep(_): sys.kept = fsspec.filesystem('weir').open(sys.argv[1], 'w')
def close(_): keep(_); sys.kept.close()
if __name__ == '__main__':
    atexit.register(lambda: [os.unlink(note) for note in glob.glob(f'/dev/shm/weir-unclosed-{os.getpid()}-*')])
    for work in close, keep:
        print(work.__name__, flush=True)
        """
LOADER = "import torch; list(torch.utils.data.DataLoader([0], num_workers=1, {}))"


@pytest.mark.parametrize("code", [
    "import joblib; joblib.Parallel(2)([joblib.delayed(work)(0)])",
    "import multiprocess; pool = multiprocess.Pool(1); pool.map(work, [0]); pool.terminate()",
    LOADER.format("worker_init_fn=work"),
    pytest.param(LOADER.format("collate_fn=work, multiprocessing_context='spawn'"), marks=pytest.mark.big),
])
def test_a_task_that_leaves_its_file_open_fails(fs, tmp_path, code):
    (program := tmp_path / "program.py").write_text(POOLS + code)
    done = subprocess.run([sys.executable, program, url := f"{ROOT}/{tmp_path.name}"], capture_output=True, text=True, timeout=240)
    assert (done.returncode, done.stdout.split()) == (1, ["close", "keep"]) and "close it in the task" in done.stderr, done.stderr
    assert fs.exists(url)
