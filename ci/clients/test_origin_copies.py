"""Copies and uploads in parts through a cluster, compared with the same calls to MinIO behind it."""

import datetime
import itertools
import json
import subprocess
import threading

import pytest
from harness import data
from harness.gate import Gate
from harness.minio import direct, minio
from harness.node import ORIGIN_KEYS, weir
from harness.programs import aws_environment, program
from harness.readers import wait_for
from harness.tier import with_ttl
from harness.wire import metric, once

pytest.importorskip("boto3")
ClientError = pytest.importorskip("botocore.exceptions").ClientError
fs = pytest.importorskip("pyarrow.fs")

KEY, SECRET = ORIGIN_KEYS["AWS_ACCESS_KEY_ID"], ORIGIN_KEYS["AWS_SECRET_ACCESS_KEY"]
NUMBERS = itertools.count()
BODY = data.content("copied", 300_000)
PAST, FUTURE = (datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2001, 2100))


@pytest.fixture(scope="module")
def world(scratch, assemble):
    with minio(scratch) as url, Gate(url) as gate:
        gate.begins_early = True
        yield with_ttl(assemble("copies", targets=2, origins=[gate.url])), gate, direct(url)


@pytest.fixture
def bucket(world):
    name = f"copies{next(NUMBERS)}"
    world[2].create_bucket(Bucket=name)
    return name


def moved(cluster):
    """Object bytes that the nodes have read from the origin."""
    lines = [line for node in cluster.targets for line in once(node.port, "GET", "/metrics").body.splitlines()]
    return sum(float(line.split()[-1]) for line in lines if line.startswith(b"weir_cache_origin_bytes_total{"))


def outcome(call, **arguments):
    try:
        return call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]


def facts(origin, **at):
    got = origin.get_object(**at, ChecksumMode="ENABLED")
    names = ["ContentType", "Metadata", "StorageClass", "ServerSideEncryption", "ChecksumSHA256", "CacheControl"]
    return got["Body"].read(), [got.get(name) for name in names], origin.get_object_tagging(**at)["TagSet"]


def test_a_copy_has_the_effect_that_it_has_at_the_origin(world, bucket):
    cluster, _, origin = world
    origin.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    source = {"Bucket": bucket, "Key": "from ü+%2F?"}
    old = origin.put_object(**source, Body=b"old")["VersionId"]
    etag = origin.put_object(**source, Body=BODY, ContentType="text/x", Metadata={"a": "b"}, Tagging="t=1")["ETag"]
    s3, before = direct(cluster.url), moved(cluster)
    done = [{}, {"MetadataDirective": "REPLACE", "Metadata": {"c": "d"}, "CacheControl": "no-cache"}, {"Metadata": {"not": "used"}},
            {"TaggingDirective": "REPLACE", "Tagging": "u=2"}, {"TaggingDirective": "REPLACE"}, {"StorageClass": "REDUCED_REDUNDANCY"},
            {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "test"}, {"ChecksumAlgorithm": "SHA256"}, {"CopySourceIfMatch": etag},
            {"CopySourceIfModifiedSince": PAST}, {"CopySourceIfUnmodifiedSince": FUTURE}, {"IfNoneMatch": "*"},
            {"CopySource": source | {"VersionId": old}}]
    for n, more in enumerate(done):
        ours, theirs = (client.copy_object(**{"CopySource": source} | more, Bucket=bucket, Key=f"{side}{n}")
                        for side, client in (("ours", s3), ("theirs", origin)))
        assert facts(origin, Bucket=bucket, Key=f"ours{n}") == facts(origin, Bucket=bucket, Key=f"theirs{n}"), more
        there = origin.head_object(Bucket=bucket, Key=f"ours{n}")
        assert (ours["VersionId"], ours["CopyObjectResult"]["ETag"]) == (there["VersionId"], there["ETag"]), more
        assert ours.get("CopySourceVersionId") == theirs.get("CopySourceVersionId"), more
    s3.copy_object(**source, CopySource=source, MetadataDirective="REPLACE", Metadata={"e": "f"})
    assert s3.head_object(**source)["Metadata"] == {"e": "f"} and moved(cluster) == before

    for more in [{"CopySourceIfMatch": '"other"'}, {"CopySourceIfNoneMatch": etag}, {"CopySourceIfUnmodifiedSince": PAST},
                 {"CopySource": source | {"Key": "absent"}}, {"CopySource": source | {"Bucket": "absent"}}]:
        ours, theirs = (outcome(client.copy_object, **{"CopySource": source} | more, Bucket=bucket, Key="no") for client in (s3, origin))
        assert ours == theirs, more
    for version in ({}, {"VersionId": old}):
        assert outcome(s3.copy_object, CopySource=source | version, Bucket=bucket, Key="ours0", IfNoneMatch="*") == "PreconditionFailed"


def test_programs_move_objects_without_their_bytes(world, bucket):
    cluster, gate, origin = world
    body, other = data.content("moved", 17 * data.MIB), f"{bucket}-other"
    origin.create_bucket(Bucket=other)
    origin.put_object(Bucket=bucket, Key="a", Body=body)
    before = moved(cluster)
    command = [program("aws"), "--endpoint-url", cluster.url, "s3", "mv", f"s3://{bucket}/a", f"s3://{other}/b"]
    subprocess.run(command, env=aws_environment(KEY, SECRET), check=True, capture_output=True)
    files = fs.S3FileSystem(endpoint_override=cluster.url, access_key=KEY, secret_key=SECRET, region="us-east-1")
    # pyarrow gives up after 3 s of silence.
    gate.is_open.clear()
    threading.Timer(6, gate.is_open.set).start()
    gate.changes.clear()
    files.move(f"{other}/b", f"{other}/c")
    assert gate.changes == [("PUT", f"{other}/c"), ("DELETE", f"{other}/b")] and moved(cluster) == before
    assert origin.get_object(Bucket=other, Key="c")["Body"].read() == body


def test_a_late_error_is_counted_by_the_node_that_relays_it(world, bucket):
    cluster, gate, origin = world
    s3, at = direct(cluster.url), {"Bucket": bucket, "Key": "taken"}
    origin.put_object(**at, Body=b"first")
    upload = at | {"UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    parts = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}]}
    port, errors = cluster.gateways[0].port, "weir_client_errors_total"
    before = metric(port, errors)
    gate.is_open.clear()
    threading.Timer(3, gate.is_open.set).start()
    assert outcome(s3.complete_multipart_upload, **upload, MultipartUpload=parts, IfNoneMatch="*") == "PreconditionFailed"
    wait_for(lambda: metric(port, errors) == before + 1)


def test_a_rule_for_write_back_leaves_flushed_objects_to_the_origin(world, bucket):
    cluster, gate, origin = world
    s3 = direct(cluster.url)
    origin.put_object(Bucket=bucket, Key="flushed", Body=BODY)
    weir(cluster.url, "cache", "set", f"s3://{bucket}", "--write-back")
    before = moved(cluster)
    for n in range(6):
        s3.copy_object(Bucket=bucket, Key=f"to{n}", CopySource=f"{bucket}/flushed")
    assert moved(cluster) == before
    with gate.closed():
        s3.put_object(Bucket=bucket, Key="flushed", Body=b"pending")
        for n in range(6):
            s3.copy_object(Bucket=bucket, Key=f"to{n}", CopySource=f"{bucket}/flushed")
    weir(cluster.url, "flush", f"s3://{bucket}")
    assert {origin.get_object(Bucket=bucket, Key=f"to{n}")["Body"].read() for n in range(6)} == {b"pending"}


@pytest.fixture(scope="module")
def full(world, start):
    """A node whose disks count as full."""
    node = start("full", origins=[world[2].meta.endpoint_url])
    weir(node.url, "create", "ais://local")
    direct(node.url).put_object(Bucket="local", Key="large", Body=data.content("local", 17 * data.MIB))
    space = dict.fromkeys(["cleanupwm", "lowwm", "highwm", "out_of_space"], 1)
    assert once(node.port, "PUT", "/v1/cluster", json.dumps({"action": "set-config", "value": {"space": space}}).encode()).status == 200
    wait_for(lambda: outcome(direct(node.url).put_object, Bucket="local", Key="probe", Body=BODY) == "InsufficientStorage")
    return direct(node.url)


@pytest.mark.parametrize("kind, form", [("CRC32", "COMPOSITE"), ("SHA256", "COMPOSITE"), ("CRC32", "FULL_OBJECT")])
def test_a_full_node_passes_parts_on_with_their_checksums(world, full, bucket, kind, form):
    origin, at, field = world[2], {"Bucket": bucket, "Key": "parts"}, f"Checksum{kind}"
    upload = at | {"UploadId": full.create_multipart_upload(**at, ChecksumAlgorithm=kind, ChecksumType=form)["UploadId"]}
    # The first part is too large to wait in memory. The checksum of the copied one is known only at its end.
    bodies = [data.content("sent", 17 * data.MIB), data.content("local", 17 * data.MIB), BODY]
    sent = [full.upload_part(**upload, PartNumber=1, Body=bodies[0], ChecksumAlgorithm=kind),
            full.upload_part_copy(**upload, PartNumber=2, CopySource="local/large")["CopyPartResult"],
            full.upload_part(**upload, PartNumber=3, Body=bodies[2], ChecksumAlgorithm=kind)]
    parts = [{"PartNumber": n, "ETag": part["ETag"], field: part[field]} for n, part in enumerate(sent, 1)]
    assert [{name: part[name] for name in parts[0]} for part in full.list_parts(**upload)["Parts"]] == parts
    assert [row["UploadId"] for row in full.list_multipart_uploads(Bucket=bucket)["Uploads"]] == [upload["UploadId"]]
    done = full.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    there = origin.get_object(**at, ChecksumMode="ENABLED")
    assert (done["ETag"], done[field]) == (there["ETag"], there[field]) and there["Body"].read() == b"".join(bodies)
    assert "Uploads" not in full.list_multipart_uploads(Bucket=bucket)


def test_uploads_that_began_at_the_origin_are_listed_and_can_be_aborted(world, bucket):
    s3, origin = direct(world[0].url), world[2]
    own = s3.create_multipart_upload(Bucket=bucket, Key="b")["UploadId"]
    origin.create_bucket(Bucket=f"{bucket}-other")
    origin.create_multipart_upload(Bucket=f"{bucket}-other", Key="secret")
    for key in ("a +%é", "b", "c"):
        origin.create_multipart_upload(Bucket=bucket, Key=key)
    pages = s3.get_paginator("list_multipart_uploads").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1})
    listed = [(row["Key"], row["UploadId"]) for page in pages for row in page["Uploads"]]
    assert [key for key, _ in listed] == ["a +%é", "b", "b", "c"] and ("b", own) in listed
    for key, upload in listed:
        s3.abort_multipart_upload(Bucket=bucket, Key=key, UploadId=upload)
    assert not any(origin.list_multipart_uploads(Bucket=bucket, Prefix=key).get("Uploads") for key, _ in listed)


def test_uploads_and_copies_go_on_while_their_owner_is_down(world, assemble, bucket):
    origin = world[2]
    cluster = with_ttl(assemble("owner-down", targets=2, origins=[origin.meta.endpoint_url]))
    s3, first = direct(cluster.url), data.content("first", 5 * data.MIB)
    origin.put_object(Bucket=bucket, Key="from", Body=BODY)

    def begin(key):
        upload = {"Bucket": bucket, "Key": key}
        upload["UploadId"] = s3.create_multipart_upload(**upload, ChecksumAlgorithm="CRC32")["UploadId"]
        return upload, s3.upload_part(**upload, PartNumber=1, Body=first)

    def complete(upload, *sent):
        parts = [{"PartNumber": n, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]} for n, part in enumerate(sent, 1)]
        assert [part["Size"] for part in s3.list_parts(**upload)["Parts"]] == [len(first), len(BODY)]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        assert s3.get_object(Bucket=bucket, Key=upload["Key"])["Body"].read() == first + BODY

    # Each target owns some of these keys.
    before = [begin(f"before{n}") for n in range(8)]
    cluster.targets[0].kill9()
    wait_for(lambda: all(isinstance(outcome(s3.list_parts, **upload), dict) for upload, _ in before))
    listed = s3.list_multipart_uploads(Bucket=bucket)["Uploads"]
    assert [row["Key"] for row in listed] == [upload["Key"] for upload, _ in before]
    assert all(len(s3.list_parts(Bucket=bucket, Key=row["Key"], UploadId=row["UploadId"])["Parts"]) == 1 for row in listed)
    for n, (upload, part) in enumerate(before):
        complete(upload, part, s3.upload_part_copy(**upload, PartNumber=2, CopySource=f"{bucket}/from")["CopyPartResult"])
        s3.copy_object(Bucket=bucket, Key=f"copy{n}", CopySource=f"{bucket}/before{n}")
    during = [begin(f"during{n}") for n in range(8)]
    cluster.targets[0].start()
    cluster.wait()
    for upload, part in during:
        complete(upload, part, s3.upload_part(**upload, PartNumber=2, Body=BODY))
