"""Versions of an origin's objects through a cluster, compared with the same calls to the origin, which is moto."""

import subprocess
import time

import pytest
from harness import data
from harness.node import ORIGIN_KEYS, binary, weir
from harness.ports import free_port
from harness.readers import wait_for
from harness.wire import metric

boto3 = pytest.importorskip("boto3")
moto = pytest.importorskip("moto.server")
s3fs = pytest.importorskip("s3fs")
from harness.team import refusal  # noqa: E402

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
CONTENTS = [data.content(f"version {n}", 2 * data.MIB + n) for n in range(3)]


def client(url):
    return boto3.client("s3", endpoint_url=url, aws_access_key_id=KEY, aws_secret_access_key=SECRET, region_name="us-east-1")


@pytest.fixture(scope="module")
def direct():
    port = free_port()
    server = moto.ThreadedMotoServer(ip_address="127.0.0.1", port=port, verbose=False)
    server.start()
    direct = client(f"http://127.0.0.1:{port}")
    direct.create_bucket(Bucket="kept")
    direct.put_bucket_versioning(Bucket="kept", VersioningConfiguration={"Status": "Enabled"})
    yield direct
    server.stop()


@pytest.fixture(scope="module")
def nodes(assemble, direct):
    return assemble("versions", hosts=2, origins=[direct.meta.endpoint_url]).nodes


@pytest.fixture(params=[0, 1])
def s3(request, nodes):
    return client(nodes[request.param].url)


@pytest.fixture
def name(request):
    return f"ü +/{request.node.name}"


@pytest.fixture
def ids(s3, name):
    return [s3.put_object(Bucket="kept", Key=name, Body=content)["VersionId"] for content in CONTENTS]


def read(s3, name, **more):
    return s3.get_object(Bucket="kept", Key=name, **more)["Body"].read()


def test_each_version_is_read_whole_in_ranges_and_as_a_source(s3, direct, name, ids):
    weir(s3.meta.endpoint_url, "create", "--exists-ok", "ais://own")
    for version, content in zip(ids, CONTENTS, strict=True):
        assert read(s3, name, VersionId=version, Range="bytes=1048570-1048580") == content[1048570:1048581]
        assert read(s3, name, VersionId=version) == content
        heads = [each.head_object(Bucket="kept", Key=name, VersionId=version) for each in (s3, direct)]
        assert len({(head["VersionId"], head["ETag"], head["ContentLength"]) for head in heads}) == 1
        copied = s3.copy_object(Bucket="own", Key="copy", CopySource={"Bucket": "kept", "Key": name, "VersionId": version})
        assert copied["CopySourceVersionId"] == version and s3.get_object(Bucket="own", Key="copy")["Body"].read() == content
        assert read(s3, name) == CONTENTS[-1]
    assert {refusal(each.get_object, Bucket="kept", Key=name, VersionId="absent") for each in (s3, direct)} == {"NoSuchVersion"}
    s3.copy_object(Bucket="kept", Key=name, CopySource={"Bucket": "kept", "Key": name, "VersionId": ids[0]})
    assert read(s3, name) == read(direct, name) == CONTENTS[0]


def test_an_old_version_comes_from_the_origin_once(s3, nodes, name, ids):
    def fetched_by_a_read():
        before = sum(metric(node.port, "weir_cache_origin_bytes_total") for node in nodes)
        assert read(s3, name, VersionId=ids[0]) == CONTENTS[0]
        return sum(metric(node.port, "weir_cache_origin_bytes_total") for node in nodes) - before

    assert fetched_by_a_read() > 0
    wait_for(lambda: fetched_by_a_read() == 0, 20)
    assert read(s3, name) == CONTENTS[-1] and fetched_by_a_read() == 0


@pytest.mark.parametrize("words", [["s3://kept/{}"], ["-r", "s3://kept/ü*"], ["-r", "s3://kept"]], ids=["name", "prefix", "bucket"])
def test_an_eviction_takes_old_versions(s3, direct, nodes, name, ids, words):
    assert read(s3, name, VersionId=ids[0]) == CONTENTS[0]
    direct.delete_object(Bucket="kept", Key=name, VersionId=ids[0])
    subprocess.run([binary(), "evict", "--endpoint", nodes[0].url, *(word.format(name) for word in words)], check=True)
    with pytest.raises(s3.exceptions.ClientError, match="NoSuchVersion"):
        read(s3, name, VersionId=ids[0])


def test_a_read_of_a_later_version_outdates_the_copy(s3, direct, name, ids):
    def later_version():
        version = direct.put_object(Bucket="kept", Key=name, Body=b"later")["VersionId"]
        return direct.head_object(Bucket="kept", Key=name)["LastModified"] > cached and version

    cached = s3.get_object(Bucket="kept", Key=name)["LastModified"]
    while not (version := later_version()):
        time.sleep(0.3)
    assert [read(s3, name, VersionId=version), read(s3, name)] == [b"later"] * 2


def test_markers_and_deleted_versions(s3, direct, name, ids):
    assert [read(s3, name, VersionId=version) for version in ids] == CONTENTS
    marker = s3.delete_object(Bucket="kept", Key=name)
    assert marker["DeleteMarker"] and refusal(s3.get_object, Bucket="kept", Key=name) == "NoSuchKey"
    assert read(s3, name, VersionId=ids[2]) == CONTENTS[2]

    def listed(each):
        pages = each.get_paginator("list_object_versions").paginate(Bucket="kept", Prefix=name, PaginationConfig={"PageSize": 2})
        return [(kind, row["Key"], row["VersionId"], row["IsLatest"], row.get("Size"), row.get("ETag"))
                for page in pages for kind in ("Versions", "DeleteMarkers") for row in page.get(kind, [])]

    assert listed(s3) == listed(direct) and len(listed(s3)) >= 4
    s3.delete_object(Bucket="kept", Key=name, VersionId=marker["VersionId"])
    assert read(s3, name) == CONTENTS[2]
    s3.delete_object(Bucket="kept", Key=name, VersionId=ids[2])
    assert read(s3, name) == CONTENTS[1]
    s3.delete_objects(Bucket="kept", Delete={"Objects": [{"Key": name, "VersionId": ids[0]}]})
    for version in (ids[0], ids[2]):
        assert refusal(s3.get_object, Bucket="kept", Key=name, VersionId=version) == "NoSuchVersion"
    assert [row[2] for row in listed(direct)] == [ids[1]]


def test_s3fs_keeps_the_version_that_it_opened(s3, name, ids):
    files = s3fs.S3FileSystem(key=KEY, secret=SECRET, endpoint_url=s3.meta.endpoint_url, version_aware=True, skip_instance_cache=True)
    assert [version["VersionId"] for version in files.object_version_info(f"kept/{name}")] == ids[::-1]
    with files.open(f"kept/{name}", version_id=ids[0]) as old, files.open(f"kept/{name}", block_size=1000) as newest:
        first = newest.read(10)
        s3.put_object(Bucket="kept", Key=name, Body=b"replaced")
        assert first + newest.read() == CONTENTS[2] and old.read() == CONTENTS[0]
