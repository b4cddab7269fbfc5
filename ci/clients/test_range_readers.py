"""Real clients that read in ranges read their data twice. The second pass takes no byte from the origin.

Each reader writes its data to the origin, and returns a function that reads it through a URL. `requirements-training.txt` has
the libraries that the usual environment lacks.
"""

import io
import json
import os
import random
import subprocess
import sys
import time

import boto3
import boto3.s3.transfer
import pytest
from harness import data, programs
from harness.data import MIB, SHORT
from harness.origin import Origin
from harness.wire import once

KEYS = {"aws_access_key_id": "any", "aws_secret_access_key": "anything"}
LARGE = (20 if SHORT else 100) * MIB + 12345


@pytest.fixture(scope="module")
def origin():
    server = Origin()
    yield server
    server.stop()


@pytest.fixture(scope="module", params=["node", "cluster"])
def urls(request, start, assemble, origin):
    if request.param == "node":
        return [start("readers", origins=[origin.url]).url]
    return [node.url for node in assemble("readers-cluster", targets=2, origins=[origin.url]).nodes]


class Bucket:
    """A new bucket at the origin, which adds up the sizes of its objects."""

    def __init__(self, origin, name, scratch):
        self.origin, self.name, self.scratch, self.size = origin, name, scratch, 0
        origin.make(name)

    def make(self, key, size):
        self.origin.make(self.name, key, size, seed="seed", etag=f"{data.md5(key.encode())}-1")
        self.size += size

    def put(self, key, body):
        assert once(self.origin.port, "PUT", f"/{self.name}/{key}", body).status == 200
        self.size += len(body)

    def put_directory(self, path):
        for file in path.rglob("*"):
            if file.is_file():
                self.put(str(file.relative_to(path.parent)), file.read_bytes())


def wait_for_downloads(origin):
    """The origin's counts, once they stand still. The rest of a block, and blocks ahead, arrive after the reader has ended."""
    before = None
    while before != (now := origin.counts()):
        before = now
        time.sleep(0.5)
    return now


def downloader(bucket, download):
    """Reads one large object and a small one into a file."""
    sizes = {"large": LARGE, "small": 3 * MIB}
    for key, size in sizes.items():
        bucket.make(key, size)

    def read(url):
        for key, size in sizes.items():
            download(url, key, bucket.scratch / key)
            with open(bucket.scratch / key, "rb") as got:
                assert data.same(got, "seed", size) is None

    return read


def by_boto3(bucket):
    config = boto3.s3.transfer.TransferConfig(preferred_transfer_client="classic")

    def download(url, key, path):
        boto3.client("s3", endpoint_url=url, region_name="us-east-1", **KEYS).download_file(bucket.name, key, str(path), Config=config)

    return downloader(bucket, download)


def by_crt(bucket):
    """The client that boto3 uses on large instances. boto3 itself gives it AWS's endpoints only."""
    s3, http = pytest.importorskip("awscrt.s3"), pytest.importorskip("awscrt.http")

    def download(url, key, path):
        client = s3.S3Client(region="us-east-1", tls_mode=s3.S3RequestTlsMode.DISABLED)
        request = http.HttpRequest("GET", f"/{bucket.name}/{key}", http.HttpHeaders([("Host", url.removeprefix("http://"))]))
        client.make_request(request=request, type=s3.S3RequestType.GET_OBJECT, recv_filepath=str(path)).finished_future.result(120)

    return downloader(bucket, download)


def by_awscli(bucket):
    return downloader(bucket, lambda url, key, path: programs.aws(url, "s3", "cp", f"s3://{bucket.name}/{key}", path, "--no-progress"))


def by_s3fs(bucket):
    s3fs = pytest.importorskip("s3fs")

    def download(url, key, path):
        fs = s3fs.S3FileSystem(key="any", secret="anything", endpoint_url=url, skip_instance_cache=True)
        with fs.open(f"{bucket.name}/{key}", block_size=5 * MIB) as source, open(path, "wb") as out:
            while piece := source.read(700_000):
                out.write(piece)

    return downloader(bucket, download)


def by_s3torchconnector(bucket):
    connector = pytest.importorskip("s3torchconnectorclient._mountpoint_s3_client")
    sizes = {f"sample-{n}": MIB for n in range(20)} | {"shard": LARGE}
    for key, size in sizes.items():
        bucket.make(key, size)

    def read(url):
        client = connector.MountpointS3Client("us-east-1", endpoint=url, force_path_style=True, unsigned=True)
        for key, size in sizes.items():
            assert b"".join(client.get_object(bucket.name, key)) == data.content("seed", size)

    return read


def table(rows):
    """Ten columns of bytes that do not compress, and one of numbers."""
    arrow, chance = pytest.importorskip("pyarrow"), random.Random(1)
    columns = {f"c{n}": [chance.randbytes(100) for _ in range(rows)] for n in range(10)}
    return arrow.table({"n": list(range(rows)), **columns})


def parquet(bucket):
    written, file = table(LARGE // 1000), io.BytesIO()
    pytest.importorskip("pyarrow.parquet").write_table(written, file, row_group_size=50_000)
    bucket.put("t.parquet", file.getvalue())
    return written


def by_pyarrow(bucket, columns=None):
    written = parquet(bucket)
    import pyarrow.fs
    import pyarrow.parquet

    def read(url):
        fs = pyarrow.fs.S3FileSystem(access_key="any", secret_key="anything", region="us-east-1", endpoint_override=url)
        got = pyarrow.parquet.read_table(f"{bucket.name}/t.parquet", filesystem=fs, columns=columns)
        assert got == written.select(columns or written.column_names)

    return read


def by_pyarrow_two_columns(bucket):
    return by_pyarrow(bucket, ["n", "c5"])


def by_duckdb(bucket):
    duckdb, rows = programs.program("duckdb"), parquet(bucket).num_rows

    def read(url):
        secret = f"TYPE s3, KEY_ID 'any', SECRET 'anything', ENDPOINT '{url.removeprefix('http://')}', URL_STYLE 'path', USE_SSL false"
        query = (f"SET autoinstall_known_extensions = false; LOAD httpfs; CREATE SECRET ({secret});"
                 f"SELECT sum(n), sum(octet_length(c5)) FROM 's3://{bucket.name}/*.parquet'")
        got = subprocess.run([duckdb, "-unsigned", "-csv", "-noheader", "-c", query], check=True, capture_output=True, text=True)
        assert got.stdout.split()[-1] == f"{rows * (rows - 1) // 2},{100 * rows}"

    return read


def by_lance(bucket):
    lance, written = pytest.importorskip("lance"), table(LARGE // 1000)
    lance.write_dataset(written, bucket.scratch / "t.lance")
    bucket.put_directory(bucket.scratch / "t.lance")
    rows = sorted(random.Random(2).sample(range(written.num_rows), 1000))

    def read(url):
        options = {**KEYS, "aws_endpoint": url, "aws_region": "us-east-1", "allow_http": "true"}
        assert lance.dataset(f"s3://{bucket.name}/t.lance", storage_options=options).take(rows, ["c3"]) == written.select(["c3"]).take(rows)

    return read


def by_zarr(bucket):
    """Chunks inside shards: the reader takes the index at a shard's end, then single chunks."""
    zarr, numpy = pytest.importorskip("zarr"), pytest.importorskip("numpy")
    values = numpy.random.default_rng(1).random((2048, LARGE // 16384))
    zarr.create_array(bucket.scratch / "a.zarr", data=values, chunks=(64, 128), shards=(2048, 1280))
    bucket.put_directory(bucket.scratch / "a.zarr")

    def read(url):
        options = {"key": "any", "secret": "anything", "endpoint_url": url, "skip_instance_cache": True}
        assert (zarr.open_array(f"s3://{bucket.name}/a.zarr", mode="r", storage_options=options)[100:200] == values[100:200]).all()

    return read


def by_model_streamer(bucket):
    pytest.importorskip("runai_model_streamer_s3")
    size = LARGE // 8
    head = json.dumps({f"t{n}": {"dtype": "U8", "shape": [size], "data_offsets": [n * size, (n + 1) * size]} for n in range(8)}).encode()
    weights = data.content("seed", 8 * size)
    bucket.put("model.safetensors", len(head).to_bytes(8, "little") + head + weights)
    # The library reads its settings once, so each endpoint needs a process.
    program = ("import hashlib, sys, runai_model_streamer as r\n"
               "with r.SafetensorsStreamer() as s:\n"
               "    s.stream_file(sys.argv[1])\n"
               "    got = {name: tensor.numpy().tobytes() for name, tensor in s.get_tensors()}\n"
               "print(hashlib.md5(b''.join(got[name] for name in sorted(got))).hexdigest())")

    def read(url):
        settings = {**programs.aws_environment(), "AWS_ENDPOINT_URL": url, "RUNAI_STREAMER_S3_USE_VIRTUAL_ADDRESSING": "0"}
        got = subprocess.run([sys.executable, "-c", program, f"s3://{bucket.name}/model.safetensors"], env=settings, stdout=subprocess.PIPE)
        assert got.stdout.split()[-1:] == [data.md5(weights).encode()]

    return read


@pytest.mark.parametrize("reader", [by_boto3, by_crt, by_awscli, by_s3fs, by_s3torchconnector, by_pyarrow, by_pyarrow_two_columns,
                                    by_duckdb, by_lance, by_zarr, by_model_streamer])
def test_the_second_pass_takes_nothing_from_the_origin(urls, origin, reader, tmp_path):
    bucket = Bucket(origin, f"r{os.urandom(6).hex()}", tmp_path)
    read = reader(bucket)
    origin.reset()
    read(urls[0])
    first = wait_for_downloads(origin)
    for url in urls[-1:] if SHORT else urls:
        read(url)
    both = origin.counts()
    print(f"{reader.__name__}, {len(urls)} nodes: {bucket.size} bytes stored; first pass {first['bytes'] / bucket.size:.3f} of them in "
          f"{first['get_total']} GETs; later passes {both['bytes'] - first['bytes']} bytes")
    assert first["bytes"] <= 1.05 * bucket.size
    assert both["bytes"] == first["bytes"]
