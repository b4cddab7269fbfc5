"""pandas, pyarrow and PyTorch on `weir://` URLs."""

import subprocess
import sys

import fsspec
import pytest

torch = pytest.importorskip("torch", reason="needs PyTorch: cargo xtask test runs it")
import pandas
import pyarrow.dataset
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


def test_a_library_that_fails_halfway_publishes_nothing(fs, monkeypatch):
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
    monkeypatch.setattr("weir._writer._fail_at_exit", lambda: None)
    monkeypatch.setattr("weir._writer._losses", [])
    monkeypatch.setattr(sys, "unraisablehook", (reports := []).append)
    pyarrow.parquet.ParquetWriter("ais/libraries/half/a", table.schema, fs).write(table)
    assert "never closed" in str(reports[0].exc_value)
    assert fs.find(f"{ROOT}/half") == []


def test_a_crash_does_not_publish_a_compressed_stream(fs):
    code = """import fsspec, pyarrow
stream = pyarrow.CompressedOutputStream(fsspec.filesystem('weir').open('ais/libraries/half.gz', 'wb'), 'gzip')
stream.write(b'half')
1 / 0"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
    assert done.returncode == 1 and "ZeroDivisionError" in done.stderr and not fs.exists(f"{ROOT}/half.gz")
