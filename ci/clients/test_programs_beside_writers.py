"""Zarr and pyarrow use a bucket through Weir, while the same programs write to it directly."""

import pytest
from harness.minio import minio
from harness.node import ORIGIN_KEYS
from harness.readers import wait_for
from harness.tier import ask

numpy = pytest.importorskip("numpy")
pyarrow = pytest.importorskip("pyarrow")
zarr = pytest.importorskip("zarr")
from pyarrow import fs, parquet  # noqa: E402

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]


@pytest.fixture(scope="module")
def direct(scratch):
    with minio(scratch) as url:
        files(url).create_dir("lake")
        yield url


@pytest.fixture(scope="module")
def node(start, direct):
    return start("programs", origins=[direct])


def files(url):
    return fs.S3FileSystem(endpoint_override=url, access_key=KEY, secret_key=SECRET, region="us-east-1", allow_bucket_creation=True)


def array(url, name, **how):
    options = {"endpoint_url": url, "key": KEY, "secret": SECRET, "skip_instance_cache": True}
    return zarr.open_array(f"s3://lake/{name}", storage_options=options, **how)


def set_age(node, prefix, age):
    rule = f'{{"bucket": "s3://lake", "prefix": "{prefix}", "max_age": "{age}"}}'
    assert ask(node.port, "PUT", "/v1/cache", rule.encode()).status == 200


def test_an_append_through_weir_keeps_the_direct_appends(direct, node):
    set_age(node, "appended/", "0s")
    array(node.url, "appended", mode="w", shape=(1,), chunks=(8,), dtype="i4")[:] = 1
    for url, value in [(direct, 2), (direct, 3), (node.url, 4), (direct, 5), (node.url, 6)]:
        array(url, "appended", mode="r+").append(numpy.array([value], "i4"))
    assert list(array(direct, "appended", mode="r")[:]) == [1, 2, 3, 4, 5, 6]


def test_an_append_of_whole_chunks_needs_no_rule(direct, node):
    array(node.url, "chunks", mode="w", shape=(1,), chunks=(1,), dtype="i4")[:] = 1
    for url, value in [(direct, 2), (node.url, 3), (direct, 4), (node.url, 5)]:
        array(url, "chunks", mode="r+").append(numpy.array([value], "i4"))
    assert list(array(direct, "chunks", mode="r")[:]) == [1, 2, 3, 4, 5]


def test_a_reader_of_an_array_sees_a_direct_append_after_the_age(direct, node):
    set_age(node, "read/", "2s")
    array(direct, "read", mode="w", shape=(1,), chunks=(8,), dtype="i4")[:] = 1
    assert list(array(node.url, "read", mode="r")[:]) == [1]
    array(direct, "read", mode="r+").append(numpy.array([2], "i4"))
    wait_for(lambda: list(array(node.url, "read", mode="r")[:]) == [1, 2])


@pytest.mark.parametrize("rows", [150_000, 500_000])
def test_a_query_never_has_columns_of_two_versions(direct, node, rows):
    name = f"lake/table-{rows}.parquet"
    for version in (1, 2, 3):
        table = pyarrow.table({column: numpy.full(rows, version) for column in "abcde"})
        parquet.write_table(table, name, filesystem=files(direct), compression="none", use_dictionary=False)
        columns = ["a", "e"][:version]
        read = parquet.read_table(name, filesystem=files(node.url), columns=columns)
        assert [read[column][0].as_py() for column in columns] == [version] * len(columns)
