"""Ordinary use of Azure and Google buckets through a node, against the emulators of their makers.

Azurite has no Data Lake accounts. storage-testbench has no uploads in parts, and lists in one page.
`tools/weir/tests/clouds` tests these against the project's own servers.
"""

import itertools
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from harness.data import MIB, content
from harness.emulators import Azure, Google, Stored, own
from harness.node import Node, binary, toml

pytestmark = pytest.mark.big
only_azure = pytest.mark.parametrize("served", [Azure], indirect=True)

# The smallest size that a node does not send in one request by default.
LARGE = 64 * MIB + 1
NUMBERS = itertools.count()


@pytest.fixture(scope="module", params=[Azure, Google])
def served(request, scratch):
    with request.param.started(scratch("emulator")) as cloud:
        node = Node(scratch("node"), mountpaths=1, environment={})
        with open(node.config, "a") as config:
            config.write("[[origins]]\n" + "".join(f"{k} = {toml(v)}\n" for k, v in cloud.origin.items()))
        try:
            node.start()
            yield cloud, node
        finally:
            node.stop()


class Bucket:
    """A new bucket of a cloud, and the ways to it."""

    def __init__(self, cloud, node):
        self.cloud, self.node, self.name = cloud, node, f"bucket{next(NUMBERS)}"
        self.uri = f"{cloud.scheme}://{self.name}"
        config = Config(retries={"total_max_attempts": 1}, read_timeout=240)
        self.s3 = boto3.client("s3", endpoint_url=node.url, aws_access_key_id="any", aws_secret_access_key="anything",
                               region_name="us-east-1", config=config)
        cloud.create(self.name)
        self.weir("ls", self.uri)

    def weir(self, *words):
        done = subprocess.run([binary(), *words], env={**os.environ, "WEIR_ENDPOINT": self.node.url},
                              capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def put(self, name, stored, **more):
        return self.s3.put_object(Bucket=self.name, Key=name, Body=stored.body, ContentType=stored.content_type,
                                  Metadata=stored.metadata, **more)

    def get(self, name, bucket=None, **more):
        got = self.s3.get_object(Bucket=bucket or self.name, Key=name, **more)
        return Stored(got["Body"].read(), got["ContentType"], own(got["Metadata"]))

    def has(self, name, stored):
        """Whether the cloud and the node both have this object."""
        return self.cloud.get(self.name, name) == stored and self.get(name) == stored

    def upload(self, name, stored):
        """Sends the parts of an upload. Returns the function that completes it."""
        place = {"Bucket": self.name, "Key": name}
        begun = self.s3.create_multipart_upload(**place, ContentType=stored.content_type, Metadata=stored.metadata)
        place["UploadId"], parts = begun["UploadId"], []
        for number, at in enumerate(range(0, len(stored.body), 5 * MIB), 1):
            sent = self.s3.upload_part(**place, PartNumber=number, Body=stored.body[at : at + 5 * MIB])
            parts.append({"PartNumber": number, "ETag": sent["ETag"]})
        return lambda **more: self.s3.complete_multipart_upload(**place, MultipartUpload={"Parts": parts}, **more)

    def listed(self, call="list_objects_v2", **more):
        pages = self.s3.get_paginator(call).paginate(**{"Bucket": self.name, **more})
        return [name for page in pages for name in sorted(
            [entry["Key"] for entry in page.get("Contents", [])] + [p["Prefix"] for p in page.get("CommonPrefixes", [])])]


@pytest.fixture
def bucket(served):
    return Bucket(*served)


def image(seed, size):
    return Stored(content(seed, size), "image/jpeg", {"label": f"class {seed}"})


def refusal(call, *arguments, **more):
    with pytest.raises(ClientError) as refused:
        call(*arguments, **more)
    return refused.value.response["ResponseMetadata"]["HTTPStatusCode"], refused.value.response["Error"]["Message"]


def test_writes_keep_type_and_metadata(bucket):
    metadata = {"label_id": "1", "label2": "two  words", "sha256": "3", "_a": "4"}
    for name, size, kind in [("empty", 0, "text/plain; charset=utf-8"), ("dir/a b+c&d=é.jpg", 1000, "image/jpeg"),
                             ("model.json", 3 * MIB + 1, "application/json")]:
        stored = Stored(content(1, size), kind, metadata)
        bucket.put(name, stored)
        assert bucket.has(name, stored), name
    # Azure has other names for these.
    stored = Stored(b"x", "text/csv", {"sha-1": "1", "sha256": "2", "sha.x": "3", "1st": "4"})
    bucket.put("escaped", stored)
    bucket.weir("evict", "-r", bucket.uri)
    assert bucket.get("escaped") == stored


def test_cold_reads_have_the_metadata(bucket):
    stored = image(2, 9 * MIB + 7)
    for name in ["whole", "ranges"]:
        bucket.cloud.put(bucket.name, name, stored)
    for _ in range(2):
        assert bucket.get("whole") == stored
        for text, part in [("5-9", slice(5, 10)), ("-7", slice(-7, None)), (f"{4 * MIB}-", slice(4 * MIB, None))]:
            assert bucket.get("ranges", Range=f"bytes={text}") == stored._replace(body=stored.body[part])
        for name in ["whole", "ranges"]:
            assert own(bucket.s3.head_object(Bucket=bucket.name, Key=name)["Metadata"]) == stored.metadata
    assert refusal(bucket.get, "none")[0] == 404


@pytest.mark.parametrize("size", [1000, LARGE])
def test_conditions_of_writes_hold(bucket, size):
    old, new = image(3, 10), image(4, size)
    etag = bucket.put("o", old, IfNoneMatch="*")["ETag"]
    assert refusal(bucket.put, "o", new, IfNoneMatch="*")[0] == 412
    assert bucket.has("o", old)
    bucket.put("o", new, IfMatch=etag)
    assert refusal(bucket.put, "o", old, IfMatch=etag)[0] == 412
    assert bucket.has("o", new)


def test_listings_have_every_name_in_order(bucket):
    names = sorted(f"{top}/{n:04}" for top, count in [("train", 1010), ("train-extra", 30), ("val", 5)] for n in range(count))
    names = sorted([*names, "train.csv", "z"])
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: bucket.cloud.put(bucket.name, name, image(5, 1)), names))
    for call in ["list_objects", "list_objects_v2"]:
        assert bucket.listed(call, MaxKeys=300) == names
        assert bucket.listed(call, Delimiter="/", MaxKeys=2) == ["train-extra/", "train.csv", "train/", "val/", "z"]
    assert bucket.listed(StartAfter=names[1020]) == names[1021:]
    assert [line.split()[-1] for line in bucket.weir("ls", bucket.uri).splitlines()] == names


def test_sync_and_delete_remove_only_their_objects(bucket):
    objects, copy = {name: image(n, 1000) for n, name in enumerate(["a/1", "a-b/1", "c", "d"])}, f"copy-{bucket.name}"
    for name, stored in objects.items():
        bucket.cloud.put(bucket.name, name, stored)
    bucket.weir("cp", bucket.uri, f"ais://{copy}", "--all", "--sync")
    bucket.cloud.delete(bucket.name, "c")
    bucket.s3.delete_object(Bucket=bucket.name, Key="d")
    bucket.weir("cp", bucket.uri, f"ais://{copy}", "--all", "--sync")
    assert bucket.listed(Bucket=copy) == bucket.cloud.names(bucket.name) == ["a-b/1", "a/1"]
    back = Bucket(bucket.cloud, bucket.node)
    bucket.weir("cp", f"ais://{copy}", back.uri)
    for name in ["a-b/1", "a/1"]:
        assert bucket.get(name, copy) == objects[name]
        assert back.has(name, objects[name])


@only_azure
def test_uploads_of_one_name_all_complete(bucket):
    first, second = image(6, 11 * MIB), image(7, 6 * MIB + 1)
    complete_first, complete_second = bucket.upload("o", first), bucket.upload("o", second)
    complete_first(IfNoneMatch="*")
    assert refusal(complete_second, IfNoneMatch="*")[0] == 412
    assert bucket.has("o", first)
    complete_second()
    assert bucket.has("o", second)


@only_azure
@pytest.mark.parametrize("block", ["1", "7" * 36])
def test_blocks_of_another_program_stop_no_write(bucket, block):
    blob, parts, large = bucket.cloud.service.get_blob_client(bucket.name, "o"), image(8, 6 * MIB), image(9, LARGE)
    blob.stage_block(block, b"left behind")
    bucket.upload("o", parts)()
    assert bucket.has("o", parts)
    blob.stage_block(block, b"left behind")
    bucket.put("o", large)
    assert bucket.has("o", large)


@only_azure
def test_snapshots_and_similar_names_are_safe(bucket):
    stored = image(10, 10)
    bucket.put("d/f", stored)
    assert refusal(bucket.put, "d\\f", image(11, 10))[0] == 501
    snapshot = bucket.cloud.service.get_blob_client(bucket.name, "d/f").create_snapshot()
    assert "Delete the snapshots" in refusal(bucket.s3.delete_object, Bucket=bucket.name, Key="d/f")[1]
    assert bucket.has("d/f", stored)
    assert bucket.cloud.service.get_blob_client(bucket.name, "d/f", snapshot).download_blob().readall() == stored.body
