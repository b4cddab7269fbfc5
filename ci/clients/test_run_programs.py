"""Unchanged programs of an ordinary user run twice under `weir run`, before MinIO. The second run fetches no object bytes."""

import io
import os
import sys

import pytest
from harness import data, runs
from harness.minio import direct, minio
from harness.programs import program

SIZE = 12 << 20
DUCKDB = "LOAD httpfs; SELECT sum(n) FROM 's3://data/table.parquet'"
# Each prints the size of `large`, or the sum of the table, which is the same number.
PYTHON = {
    "boto3": "import boto3, os; boto3.client('s3').download_file('data', 'large', 'copy'); print(os.path.getsize('copy'))",
    "s3fs": "import s3fs; print(len(s3fs.S3FileSystem().open('data/large').read()))",
    "pyarrow": "import pyarrow.parquet as pq; print(sum(pq.read_table('s3://data/table.parquet')['n'].to_pylist()))",
    "polars": "import polars; print(polars.read_parquet('s3://data/table.parquet')['n'].sum())",
    "obstore": "import obstore; print(len(obstore.store.from_url('s3://data').get('large').bytes()))",
    "weir.torch": "import weir.torch as t; print(sum(sum(sizes.tolist()) for sizes in "
                  "t.DataLoader(t.Dataset('s3://data/set/', transform=len), batch_size=4, num_workers=1)))",
}


@pytest.fixture(scope="module")
def store(scratch):
    pyarrow, parquet = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    table = io.BytesIO()
    parquet.write_table(pyarrow.table({"n": [*range(-50_000, 50_001), SIZE]}), table)
    objects = {"large": data.content("large", SIZE), "table.parquet": table.getvalue()}
    with minio(scratch) as url:
        client = direct(url)
        client.create_bucket(Bucket="data")
        for key, body in (objects | {f"set/{n}": data.content(str(n), SIZE // 12) for n in range(12)}).items():
            client.put_object(Bucket="data", Key=key, Body=body)
        yield url


def twice(store, home, *words, **more):
    before = runs.AS_NOBODY if os.geteuid() == 0 else []
    home.chmod(0o777)
    cold, warm = (runs.run(runs.variables(store, home, **more), *words, before=before) for _ in range(2))
    for done in cold, warm:
        assert (done.stdout.split()[-1], runs.messages(done.stderr)) == (str(SIZE), [])
    assert runs.summary(cold.stderr)["origin"] != "0 B"
    assert (runs.summary(warm.stderr)["origin"], runs.summary(warm.stderr)["rate"]) == ("0 B", "100 %")


@pytest.mark.parametrize("name", PYTHON)
def test_python(store, tmp_path, name):
    pytest.importorskip(name)
    twice(store, tmp_path, sys.executable, "-c", PYTHON[name])


def test_aws_cli(store, tmp_path):
    twice(store, tmp_path, "sh", "-c", f"{program('aws')} s3 cp s3://data/large - | wc -c")


def test_duckdb(store, tmp_path):
    twice(store, tmp_path, program("duckdb"), "-unsigned", "-csv", "-c", DUCKDB)
