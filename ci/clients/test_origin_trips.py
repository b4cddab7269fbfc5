"""Mounts, jobs and AIS clients let the origin make their copies, and a mount sends it few requests for small files."""

import base64
import http.client
import os
import subprocess
import uuid
import zlib

import pytest
from harness import data
from harness.gate import Gate
from harness.minio import direct, minio
from harness.mount import needs_fuse
from harness.mount_site import Site
from harness.readers import wait_for
from harness.wire import CONTEXTS

pytestmark = needs_fuse
BODY = data.content("moved", 6 * data.MIB)
DESCRIPTION = {"ContentType": "text/x", "Metadata": {"a": "b"}}


@pytest.fixture(scope="module")
def world(scratch):
    with minio(scratch) as url, Gate(url) as gate, Site(scratch("trips"), hosts=2, origins=[gate.url]) as site:
        yield site, gate, direct(url)


@pytest.fixture
def bucket(world):
    world[2].create_bucket(Bucket=(name := f"b{uuid.uuid4().hex}"))
    world[0].weir("ls", f"s3://{name}")
    return name


def store_in_parts(origin, bucket, key, body=BODY):
    """Its copy gets another ETag at S3."""
    at = {"Bucket": bucket, "Key": key}
    at["UploadId"] = origin.create_multipart_upload(**at, **DESCRIPTION, Tagging="t=1")["UploadId"]
    part = {"PartNumber": 1, "ETag": origin.upload_part(**at, PartNumber=1, Body=body)["ETag"]}
    origin.complete_multipart_upload(**at, MultipartUpload={"Parts": [part]})


def expect_copy(origin, bucket, key, body=BODY):
    got = origin.get_object(Bucket=bucket, Key=key)
    assert got["Body"].read() == body and {name: got[name] for name in DESCRIPTION} == DESCRIPTION
    assert origin.get_object_tagging(Bucket=bucket, Key=key)["TagSet"] == [{"Key": "t", "Value": "1"}]


def fetched(site):
    return site.metric("weir_cache_origin_bytes_total")


# Of these keys, some have the source's owner and some the other one.
NAMES = "abcdef"


def test_a_mount_renames_files_and_directories_without_their_bytes(world, bucket):
    site, gate, origin = world
    store_in_parts(origin, bucket, "d/first")
    before, last = fetched(site), "first"
    with site.mount(f"s3://{bucket}", "--write") as mount:
        for name in NAMES:
            subprocess.run(["mv", mount / "d" / last, mount / "d" / (last := name)], check=True)
        for name in NAMES[1:3]:
            os.link(mount / "d" / last, mount / "d" / name)
        gate.changes.clear()
        os.rename(mount / "d", mount / "e")
        assert sorted(key for method, key in gate.changes if method == "PUT") == [f"{bucket}/e/{name}" for name in "bcf"]
        assert fetched(site) == before and os.listdir(mount.dir) == ["e"]
        assert (mount / "e/f").read_bytes() == BODY
    for name in "bcf":
        expect_copy(origin, bucket, f"e/{name}")


def test_a_reader_on_another_host_follows_the_copies(world, bucket):
    site, _, origin = world
    store_in_parts(origin, bucket, "first")
    with site.mount(f"s3://{bucket}", "--write") as writer, site.mount(f"s3://{bucket}") as reader, open(reader / "first", "rb", 0) as file:
        assert file.read(10) == BODY[:10]
        for old, new in zip(["first", *NAMES[:2]], NAMES[:3], strict=True):
            os.rename(writer / old, writer / new)
        assert os.pread(file.fileno(), 100, len(BODY) - 100) == BODY[-100:]


def test_jobs_and_ais_clients_copy_without_the_bytes(world, bucket):
    site, gate, origin = world
    origin.create_bucket(Bucket=(other := f"{bucket}-2"))
    for name in NAMES:
        store_in_parts(origin, bucket, f"d/{name}")
    site.weir("ls", f"s3://{other}")
    before = fetched(site)
    gate.calls.clear()
    assert "36" in site.weir("cp", "-r", "--all", f"s3://{bucket}/d/", f"s3://{other}/job/")
    for name in NAMES:
        site.must("PUT", f"/v1/objects/{bucket}/d/{name}?provider=aws&object_to=aws/@%23/{other}/ais/{name}")
    assert fetched(site) == before and gate.calls["PUT"] == 2 * len(NAMES) and gate.calls["HEAD"] < len(NAMES)
    for entry in (listed := origin.list_objects_v2(Bucket=other)["Contents"]):
        expect_copy(origin, other, entry["Key"])
    assert len(listed) == 2 * len(NAMES)


def test_a_copy_of_cached_bytes_keeps_the_tags(world, bucket):
    site, _, origin = world
    origin.create_bucket(Bucket=(other := f"{bucket}-2"))
    site.weir("ls", f"s3://{other}")
    for name in NAMES:
        store_in_parts(origin, bucket, f"d/{name}", b"small")
        site.must("GET", f"/s3/{bucket}/d/{name}")
        site.must("PUT", f"/v1/objects/{bucket}/d/{name}?provider=aws&object_to=aws/@%23/{other}/ais/{name}")
    site.weir("cp", "-r", f"s3://{bucket}/d/", f"s3://{other}/job/")
    site.weir("cp", "-r", "--latest", f"s3://{bucket}/d/", f"s3://{other}/latest/")
    for entry in (listed := origin.list_objects_v2(Bucket=other)["Contents"]):
        expect_copy(origin, other, entry["Key"], b"small")
    assert len(listed) == 3 * len(NAMES)


@pytest.mark.parametrize("status, body, fetches", [(400, data.content("large", 65 * data.MIB), False), (400, BODY, True),
                                                   (403, BODY, True)], ids=["too large", "invalid", "denied"])
def test_after_a_refusal_the_origin_copies_parts_or_the_node_the_bytes(world, bucket, monkeypatch, status, body, fetches):
    site, gate, origin = world
    store_in_parts(origin, bucket, "old", body)
    before = fetched(site)
    monkeypatch.setattr(gate, "copy_status", status)
    with site.mount(f"s3://{bucket}", "--write") as mount:
        os.rename(mount / "old", mount / "new")
        assert os.listdir(mount.dir) == ["new"] and (fetched(site) > before) == fetches
    expect_copy(origin, bucket, "new", body)


def test_a_part_with_a_checksum_reaches_the_origin_before_its_last_byte(world, bucket):
    site, gate, origin = world
    s3, at = site.s3(), {"Bucket": bucket, "Key": "parts"}
    at["UploadId"] = s3.create_multipart_upload(**at, ChecksumAlgorithm="CRC32")["UploadId"]
    crc = base64.b64encode(zlib.crc32(BODY).to_bytes(4)).decode()
    target, port = f"/s3/{bucket}/parts?partNumber=1&uploadId={at['UploadId']}", site.nodes[0].port

    def send(body):
        fields = {"Authorization": f"Bearer {site.tokens['root']}", "x-amz-checksum-crc32": crc, "Content-Length": len(body)}
        connection, before = http.client.HTTPSConnection("127.0.0.1", port, context=CONTEXTS[port]), gate.calls["PUT"]
        connection.request("PUT", target, body[:-1], fields)
        wait_for(lambda: gate.calls["PUT"] > before)
        connection.send(body[-1:])
        return connection.getresponse()

    assert send(BODY[:-1] + bytes([BODY[-1] ^ 1])).status == 400
    assert "Parts" not in origin.list_parts(**at | {"UploadId": upload_of(origin, bucket)})
    part = {"PartNumber": 1, "ETag": send(BODY).getheader("ETag"), "ChecksumCRC32": crc}
    s3.complete_multipart_upload(**at, MultipartUpload={"Parts": [part]})
    assert origin.get_object(Bucket=bucket, Key="parts")["Body"].read() == s3.get_object(Bucket=bucket, Key="parts")["Body"].read() == BODY


def upload_of(origin, bucket):
    return origin.list_multipart_uploads(Bucket=bucket, Prefix="parts")["Uploads"][0]["UploadId"]


def test_small_files_of_a_mount_cost_few_requests_and_other_hosts_see_each_one(world, bucket, tmp_path):
    site, gate, origin = world
    count = 100
    for number in range(count):
        (tmp_path / f"{number}.bin").write_text(str(number))

    def calls(*command):
        gate.calls.clear()
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        return gate.calls.copy()

    with site.mount(f"s3://{bucket}", "--write") as one, site.mount(f"s3://{bucket}", "--write") as other:
        # A node vouches for no listing in its first seconds, and a listing holds for a second.
        wait_for(lambda: calls("cp", "-r", tmp_path, one / uuid.uuid4().hex)["HEAD"] < count + 10)
        assert gate.calls["PUT"] == 2 * count + 1 and gate.calls["GET"] < count + 10
        for number in range(20):
            open(one / f"own{number}", "x").close()
            if number > 10:
                (other / f"other{number}").write_text("new")
                assert (one / f"other{number}").read_text() == "new"
        for number in range(20):
            origin.put_object(Bucket=bucket, Key=f"old/{number}", Body=b"1")
        assert calls("ls", "-l", one / "old")["HEAD"] <= 2
        deleted = calls("rm", "-r", one / "old")
        assert deleted["DELETE"] == 21 and deleted["HEAD"] < 10 and not (other / "old").exists()
