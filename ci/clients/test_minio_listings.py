"""Listings in front of a real MinIO, which can end a page too early when it begins within a directory."""

import concurrent.futures

import pytest
from harness.minio import direct, minio

pytest.importorskip("boto3")
from harness.team import TOKEN_KEY, Team  # noqa: E402


@pytest.fixture(scope="module")
def origin(scratch):
    with minio(scratch) as url:
        yield direct(url)


@pytest.fixture(scope="module")
def team(assemble, origin):
    return Team(assemble("pages", hosts=1, tokens=True, origins=[origin.meta.endpoint_url], token_key=TOKEN_KEY).nodes)


def listed(client, bucket, **query):
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, **query)
    return sorted(row.get("Key") or row["Prefix"] for page in pages for row in page.get("Contents", []) + page.get("CommonPrefixes", []))


# Each `sibling` sorts before `train/`, and has more names than a page.
@pytest.mark.parametrize("bucket, sibling, count, size, prefix, delimiter", [
    ("usual-pages", "train-v2/", 1100, 1000, "", ""),
    ("small-pages", "train.old/", 30, 4, "", ""),
    ("below-a-prefix", "train 1/", 30, 5, "data/tr", ""),
    ("directories", "train-", 29, 10, "data/", "/"),
])
def test_no_name_is_missing_after_a_sibling_that_sorts_first(team, origin, bucket, sibling, count, size, prefix, delimiter):
    names = [f"data/{start}{n:04}" for start in (sibling, "train/") for n in range(count)] + [f"data/z{n}" for n in range(3)]
    origin.create_bucket(Bucket=bucket)
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: origin.put_object(Bucket=bucket, Key=name, Body=b""), names))
    expected = {"data/train/" if delimiter and "train/" in name else name for name in names if name.startswith(prefix)}
    query = {"Prefix": prefix, "Delimiter": delimiter, "PaginationConfig": {"PageSize": size}}
    assert listed(team.s3("root", 0), bucket, **query) == sorted(expected)
