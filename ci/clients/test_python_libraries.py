"""pandas, pyarrow and PyTorch on `weir://` URLs."""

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
def test_checkpoints(fs):
    weights, loaded = torch.rand(5_000_000), {"weights": torch.zeros(1000)}
    with fs.open(f"{ROOT}/model.pt", "wb") as file:
        torch.save(weights, file)
    with fsspec.open(f"{ROOT}/model.pt") as file:
        assert torch.load(file).equal(weights)
    checkpoint.save({"weights": weights[:1000]}, checkpoint_id=f"{ROOT}/step")
    checkpoint.load(loaded, checkpoint_id=f"{ROOT}/step")
    assert loaded["weights"].equal(weights[:1000])


def test_libraries_that_leave_closing_to_python(fs):
    FRAME.to_csv(fs.open(f"{ROOT}/left.csv", "w"), index=False)
    FRAME.to_csv(f"{ROOT}/left.csv", mode="a", index=False, header=False)
    assert list(pandas.read_csv(f"{ROOT}/left.csv")["number"]) == 2 * list(range(1000))
    table = pyarrow.table(FRAME)
    with pyarrow.parquet.ParquetWriter(fs.open(f"{ROOT}/left.parquet", "wb"), table.schema) as writer:
        writer.write(table)
    del writer
    assert pandas.read_parquet(f"{ROOT}/left.parquet").equals(FRAME)
    torch.save(torch.ones(9), fs.open(f"{ROOT}/left.pt", "wb"))
    assert torch.load(fs.open(f"{ROOT}/left.pt")).sum() == 9


def test_the_safe_forms_store_no_half_file(fs):
    class Broken:
        def __str__(self):
            raise ZeroDivisionError

        __reduce__ = __str__

    with pytest.raises(ZeroDivisionError), fs.open(f"{ROOT}/half/a.pt", "wb") as file:
        torch.save([torch.ones(9), Broken()], file)
    with pytest.raises(ZeroDivisionError), fs.transaction:
        FRAME.to_parquet("ais/libraries/half/a.parquet", filesystem=fs)
        pandas.DataFrame({"a": [1, 2, Broken()]}).to_csv(f"{ROOT}/half/a.csv", chunksize=1)
    assert fs.find(f"{ROOT}/half") == []
