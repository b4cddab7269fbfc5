"""boto3 as it comes: default checksums, and one retry, which harness/repeats.py counts and judges."""

import base64
import datetime
import email.header
import hashlib
import http.client
import urllib.error
import urllib.parse
import urllib.request
import zlib

import pytest
from harness import data

boto3 = pytest.importorskip("boto3")
from botocore.config import Config  # noqa: E402
from botocore.exceptions import ClientError  # noqa: E402

MIB = data.MIB
NAMES = ["plain", "dir/one", "dir/two", "dir/sub/three", "dir!bang", "über/ñ", "日本/語", "with space", "plus+plus", "per%cent",
         "per%41cent", "a&b=c;d", "tab\tin", "q?uery", "ha#sh", "quote'\"", "<xml>&amp;", "back\\slash", "~tilde", "a//b",
         "trailing/", "x" * 255, "y" * 1000, "deep/" * 60 + "end", "..", ".", "a/../b", "dot/./dot"]


def client(s3):
    # Version 4 signatures also in presigned URLs: the default there is still version 2.
    config = Config(signature_version="s3v4", s3={"addressing_style": "path"}, retries={"max_attempts": 1, "mode": "standard"},
                    request_checksum_calculation="when_supported", response_checksum_validation="when_supported")
    return boto3.client("s3", endpoint_url=s3.url, aws_access_key_id=s3.key, aws_secret_access_key=s3.secret,
                        region_name="us-east-1", config=config)


@pytest.fixture(scope="module")
def c(s3):
    return client(s3)


@pytest.fixture
def bucket(c, s3, request):
    name = "b-" + hashlib.md5((request.node.nodeid + s3.url).encode()).hexdigest()[:20]
    c.create_bucket(Bucket=name)
    yield name
    for page in c.get_paginator("list_objects_v2").paginate(Bucket=name):
        for o in page.get("Contents", []):
            c.delete_object(Bucket=name, Key=o["Key"])
    for u in c.list_multipart_uploads(Bucket=name).get("Uploads", []):
        c.abort_multipart_upload(Bucket=name, Key=u["Key"], UploadId=u["UploadId"])
    c.delete_bucket(Bucket=name)


def refused(status, code, call, **arguments):
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    response = caught.value.response
    assert response["ResponseMetadata"]["HTTPStatusCode"] == status, response
    if code is not None:
        assert response["Error"]["Code"] == code, response
    return response


def get(c, bucket, key, **more):
    return c.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


@pytest.mark.parametrize("size", [0, 1, 4095, 4096, 65536, 65537, MIB, 5 * MIB + 3])
def test_what_is_put_is_got(c, bucket, size):
    body = data.content("put", size)
    put = c.put_object(Bucket=bucket, Key="o", Body=body)
    assert put["ETag"] == f'"{data.md5(body)}"'
    got = c.get_object(Bucket=bucket, Key="o")
    assert got["Body"].read() == body
    assert (got["ContentLength"], got["ETag"]) == (size, put["ETag"])
    head = c.head_object(Bucket=bucket, Key="o")
    assert (head["ContentLength"], head["ETag"]) == (size, put["ETag"])
    assert abs(head["LastModified"].timestamp() - datetime.datetime.now().timestamp()) < 60


def test_streamed_put(c, bucket):
    c.upload_fileobj(data.Reader("streamed", 3 * MIB), bucket, "o")
    assert get(c, bucket, "o") == data.content("streamed", 3 * MIB)


def test_overwrite_and_delete(c, bucket):
    for i in range(5):
        c.put_object(Bucket=bucket, Key="o", Body=data.content(i, 1000 * i))
        assert get(c, bucket, "o") == data.content(i, 1000 * i)
    c.delete_object(Bucket=bucket, Key="o")
    refused(404, "NoSuchKey", c.get_object, Bucket=bucket, Key="o")
    refused(404, None, c.head_object, Bucket=bucket, Key="o")
    c.delete_object(Bucket=bucket, Key="o")


@pytest.mark.parametrize("key", NAMES, ids=lambda k: repr(k[:20]))
def test_names_come_back_as_sent(c, bucket, key):
    body = data.content(key, 100)
    c.put_object(Bucket=bucket, Key=key, Body=body)
    assert get(c, bucket, key) == body
    assert [o["Key"] for o in c.list_objects_v2(Bucket=bucket)["Contents"]] == [key]
    assert [o["Key"] for o in c.list_objects(Bucket=bucket)["Contents"]] == [key]
    c.delete_object(Bucket=bucket, Key=key)
    assert "Contents" not in c.list_objects_v2(Bucket=bucket)


def test_names_that_collide_as_paths(c, bucket):
    keys = ["a", "a/b", "a/b/c", "a//b", "a/", "a/b/"]
    for key in keys:
        c.put_object(Bucket=bucket, Key=key, Body=key.encode())
    for key in keys:
        assert get(c, bucket, key) == key.encode()
    assert [o["Key"] for o in c.list_objects_v2(Bucket=bucket)["Contents"]] == sorted(keys)
    for i, key in enumerate(keys):
        c.delete_object(Bucket=bucket, Key=key)
        assert [o["Key"] for o in c.list_objects_v2(Bucket=bucket).get("Contents", [])] == sorted(keys[i + 1:])


@pytest.mark.parametrize("spec,first,end", [
    ("bytes=0-0", 0, 1), ("bytes=0-99", 0, 100), ("bytes=4095-4096", 4095, 4097), ("bytes=262143-262145", 262143, 262146),
    ("bytes=999999-", 999999, None), ("bytes=-1", -1, None), ("bytes=-5000", -5000, None), ("bytes=100-99999999", 100, None),
    ("bytes=-99999999", 0, None),
])
def test_ranges(c, bucket, spec, first, end):
    body = data.content("range", MIB + 77)
    c.put_object(Bucket=bucket, Key="o", Body=body)
    got = c.get_object(Bucket=bucket, Key="o", Range=spec)
    expected = body[first:end]
    assert got["Body"].read() == expected
    assert got["ResponseMetadata"]["HTTPStatusCode"] == 206
    begin = len(body) + first if first < 0 else first
    assert got["ContentRange"] == f"bytes {begin}-{begin + len(expected) - 1}/{len(body)}"


def test_ranges_that_are_not_there(c, bucket):
    c.put_object(Bucket=bucket, Key="o", Body=b"12345")
    refused(416, "InvalidRange", c.get_object, Bucket=bucket, Key="o", Range="bytes=5-9")
    c.put_object(Bucket=bucket, Key="empty", Body=b"")
    refused(416, "InvalidRange", c.get_object, Bucket=bucket, Key="empty", Range="bytes=0-0")


def test_metadata_and_content_headers(c, bucket):
    sent = {"ContentType": "text/x-weir", "CacheControl": "no-store", "ContentDisposition": 'attachment; filename="f"',
            "ContentEncoding": "identity", "ContentLanguage": "de"}
    c.put_object(Bucket=bucket, Key="o", Body=b"x", Metadata={"one": "1", "two-words": "zwei Worte"}, **sent)
    for answer in (c.head_object(Bucket=bucket, Key="o"), c.get_object(Bucket=bucket, Key="o")):
        assert answer["Metadata"] == {"one": "1", "two-words": "zwei Worte"}
        assert {k: answer[k] for k in sent} == sent
    got = c.get_object(Bucket=bucket, Key="o", ResponseContentType="image/png", ResponseCacheControl="max-age=1")
    assert (got["ContentType"], got["CacheControl"]) == ("image/png", "max-age=1")
    c.put_object(Bucket=bucket, Key="o", Body=b"x")
    assert c.head_object(Bucket=bucket, Key="o")["Metadata"] == {}


@pytest.mark.parametrize("algorithm", ["CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"])
def test_checksums(c, bucket, algorithm):
    body = data.content(algorithm, 300_000)
    try:
        put = c.put_object(Bucket=bucket, Key="o", Body=body, ChecksumAlgorithm=algorithm)
    except Exception as e:
        if "awscrt" in str(e) or "Missing Dependency" in str(e):
            pytest.skip("boto3 needs awscrt for this one")
        raise
    field = f"Checksum{algorithm}"
    assert put[field]
    got = c.get_object(Bucket=bucket, Key="o", ChecksumMode="ENABLED")
    assert got["Body"].read() == body and got[field] == put[field]


def test_a_wrong_checksum_is_refused_and_keeps_nothing(c, bucket):
    c.put_object(Bucket=bucket, Key="o", Body=b"before")
    wrong = base64.b64encode(zlib.crc32(b"other").to_bytes(4, "big")).decode()
    refused(400, None, c.put_object, Bucket=bucket, Key="o", Body=b"after!", ChecksumCRC32=wrong)
    md5 = base64.b64encode(hashlib.md5(b"other").digest()).decode()
    refused(400, "BadDigest", c.put_object, Bucket=bucket, Key="o", Body=b"after!", ContentMD5=md5)
    assert get(c, bucket, "o") == b"before"


def test_conditional_reads(c, bucket):
    etag = c.put_object(Bucket=bucket, Key="o", Body=b"x")["ETag"]
    at = c.head_object(Bucket=bucket, Key="o")["LastModified"]
    hour = datetime.timedelta(hours=1)
    assert get(c, bucket, "o", IfMatch=etag) == b"x"
    assert get(c, bucket, "o", IfNoneMatch='"other"') == b"x"
    assert get(c, bucket, "o", IfModifiedSince=at - hour) == b"x"
    assert get(c, bucket, "o", IfUnmodifiedSince=at + hour) == b"x"
    refused(412, "PreconditionFailed", c.get_object, Bucket=bucket, Key="o", IfMatch='"other"')
    refused(412, "PreconditionFailed", c.get_object, Bucket=bucket, Key="o", IfUnmodifiedSince=at - hour)
    refused(304, None, c.get_object, Bucket=bucket, Key="o", IfNoneMatch=etag)
    refused(304, None, c.get_object, Bucket=bucket, Key="o", IfModifiedSince=at + hour)


def test_conditional_writes(c, bucket):
    etag = c.put_object(Bucket=bucket, Key="o", Body=b"1", IfNoneMatch="*")["ETag"]
    refused(412, "PreconditionFailed", c.put_object, Bucket=bucket, Key="o", Body=b"2", IfNoneMatch="*")
    refused(412, "PreconditionFailed", c.put_object, Bucket=bucket, Key="o", Body=b"2", IfMatch='"other"')
    assert get(c, bucket, "o") == b"1"
    c.put_object(Bucket=bucket, Key="o", Body=b"2", IfMatch=etag)
    assert get(c, bucket, "o") == b"2"


def test_copy(c, bucket):
    body = data.content("copy", 2 * MIB)
    c.put_object(Bucket=bucket, Key="from/ü %", Body=body, Metadata={"k": "v"}, ContentType="a/b")
    source = {"Bucket": bucket, "Key": "from/ü %"}
    c.copy_object(Bucket=bucket, Key="to", CopySource=source)
    assert get(c, bucket, "to") == body
    head = c.head_object(Bucket=bucket, Key="to")
    assert (head["Metadata"], head["ContentType"]) == ({"k": "v"}, "a/b")
    c.copy_object(Bucket=bucket, Key="to", CopySource=source, MetadataDirective="REPLACE", Metadata={"n": "w"})
    assert c.head_object(Bucket=bucket, Key="to")["Metadata"] == {"n": "w"}
    refused(404, "NoSuchKey", c.copy_object, Bucket=bucket, Key="to", CopySource={"Bucket": bucket, "Key": "none"})
    refused(400, None, c.copy_object, Bucket=bucket, Key="to", CopySource={"Bucket": bucket, "Key": "to"})
    c.copy_object(Bucket=bucket, Key="to", CopySource={"Bucket": bucket, "Key": "to"}, MetadataDirective="REPLACE",
                  Metadata={"self": "1"})
    assert c.head_object(Bucket=bucket, Key="to")["Metadata"] == {"self": "1"} and get(c, bucket, "to") == body


def test_listing_pages_and_delimiter(c, bucket):
    keys = [f"{d}/{i:03}" for d in ("a", "b", "b-c", "ü") for i in range(30)] + ["a", "a0", "zz"]
    for key in keys:
        c.put_object(Bucket=bucket, Key=key, Body=b"")
    keys.sort(key=lambda k: k.encode())

    def pages(**arguments):
        found, prefixes, token, count = [], [], {}, 0
        while True:
            page = c.list_objects_v2(Bucket=bucket, **arguments, **token)
            count += 1
            found += [o["Key"] for o in page.get("Contents", [])]
            prefixes += [p["Prefix"] for p in page.get("CommonPrefixes", [])]
            assert page["KeyCount"] == len(page.get("Contents", [])) + len(page.get("CommonPrefixes", []))
            if not page["IsTruncated"]:
                return found, prefixes, count
            token = {"ContinuationToken": page["NextContinuationToken"]}

    assert pages() == (keys, [], 1)
    assert pages(MaxKeys=7) == (keys, [], -(-len(keys) // 7))
    assert pages(Prefix="b") == ([k for k in keys if k.startswith("b")], [], 1)
    assert pages(Delimiter="/") == (["a", "a0", "zz"], ["a/", "b-c/", "b/", "ü/"], 1)
    assert pages(Delimiter="/", MaxKeys=2)[:2] == (["a", "a0", "zz"], ["a/", "b-c/", "b/", "ü/"])
    assert pages(Prefix="a", Delimiter="0")[:2] == (["a"], ["a/0", "a0"])
    assert pages(StartAfter="b/010", Prefix="b/")[0] == [f"b/{i:03}" for i in range(11, 30)]
    marker = c.list_objects(Bucket=bucket, MaxKeys=5, Delimiter="/")
    assert [p["Prefix"] for p in marker["CommonPrefixes"]] + [o["Key"] for o in marker["Contents"]] == \
        ["a/", "b-c/", "b/", "a", "a0"]
    rest = c.list_objects(Bucket=bucket, Delimiter="/", Marker=marker["NextMarker"])
    assert [p["Prefix"] for p in rest["CommonPrefixes"]] == ["ü/"]


def test_delete_objects(c, bucket):
    keys = [f"k/{i}" for i in range(50)] + ["<a&b>", "ü", "tab\t"]
    for key in keys:
        c.put_object(Bucket=bucket, Key=key, Body=b"x")
    gone = c.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": k} for k in keys + ["never there"]]})
    assert sorted(d["Key"] for d in gone["Deleted"]) == sorted(keys + ["never there"]) and "Errors" not in gone
    assert "Contents" not in c.list_objects_v2(Bucket=bucket)
    c.put_object(Bucket=bucket, Key="q", Body=b"x")
    assert "Deleted" not in c.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "q"}], "Quiet": True})
    refused(404, None, c.head_object, Bucket=bucket, Key="q")


def test_buckets(c, bucket):
    assert bucket in [b["Name"] for b in c.list_buckets()["Buckets"]]
    c.head_bucket(Bucket=bucket)
    refused(404, None, c.head_bucket, Bucket="no-such-bucket-here")
    refused(404, "NoSuchBucket", c.list_objects_v2, Bucket="no-such-bucket-here")
    refused(404, "NoSuchBucket", c.put_object, Bucket="no-such-bucket-here", Key="k", Body=b"")
    c.put_object(Bucket=bucket, Key="k", Body=b"")
    refused(409, "BucketNotEmpty", c.delete_bucket, Bucket=bucket)
    assert "LocationConstraint" in c.get_bucket_location(Bucket=bucket)


def test_bucket_names_that_are_routes_are_refused(c, request):
    if request.config.getoption("--s3"):
        pytest.skip("these are routes of ours")
    for name in ["metrics", "ais"]:
        refused(400, None, c.create_bucket, Bucket=name)


def test_presigned(c, bucket):
    body = data.content("presigned", 70_000)
    put = c.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "dir/ü o"}, ExpiresIn=60)
    request = urllib.request.Request(put, data=body, method="PUT", headers={"Content-Type": "binary/octet-stream"})
    with urllib.request.urlopen(request) as answer:
        assert answer.status == 200
    got = c.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "dir/ü o"}, ExpiresIn=60)
    with urllib.request.urlopen(got) as answer:
        assert answer.read() == body
    gone = c.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "none"}, ExpiresIn=60)
    with pytest.raises(urllib.error.HTTPError) as caught:
        urllib.request.urlopen(gone)
    assert caught.value.code == 404


def test_storage_classes_are_labels(c, bucket):
    def classes():
        listed = c.list_objects_v2(Bucket=bucket).get("Contents", [])
        return {o["Key"]: o["StorageClass"] for o in listed}

    def shown(key):
        head = c.head_object(Bucket=bucket, Key=key)
        got = c.get_object(Bucket=bucket, Key=key)
        assert got["Body"].read() == b"x" and got.get("StorageClass") == head.get("StorageClass")
        attributes = c.get_object_attributes(Bucket=bucket, Key=key, ObjectAttributes=["StorageClass"])
        return head.get("StorageClass"), attributes["StorageClass"]

    for label in ("STANDARD_IA", "REDUCED_REDUNDANCY", "INTELLIGENT_TIERING", "GLACIER_IR", "ONEZONE_IA"):
        c.put_object(Bucket=bucket, Key="o", Body=b"x", StorageClass=label)
        assert (shown("o"), classes()) == ((label, label), {"o": label})
    # A copy has the class that it names, STANDARD without one; a class alone is reason enough to copy an object onto itself.
    c.copy_object(Bucket=bucket, Key="p", CopySource=f"{bucket}/o")
    assert shown("p") == (None, "STANDARD")
    c.copy_object(Bucket=bucket, Key="p", CopySource=f"{bucket}/p", StorageClass="STANDARD_IA")
    assert shown("p") == ("STANDARD_IA", "STANDARD_IA")
    c.put_object(Bucket=bucket, Key="o", Body=b"x")
    assert (shown("o"), classes()) == ((None, "STANDARD"), {"o": "STANDARD", "p": "STANDARD_IA"})
    upload = c.create_multipart_upload(Bucket=bucket, Key="m", StorageClass="ONEZONE_IA")["UploadId"]
    part = c.upload_part(Bucket=bucket, Key="m", UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    assert c.list_parts(Bucket=bucket, Key="m", UploadId=upload)["StorageClass"] == "ONEZONE_IA"
    c.complete_multipart_upload(Bucket=bucket, Key="m", UploadId=upload,
                                MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part}]})
    assert shown("m") == ("ONEZONE_IA", "ONEZONE_IA")
    refused(400, "InvalidStorageClass", c.put_object, Bucket=bucket, Key="n", Body=b"x", StorageClass="OUTPOSTS")


def test_one_instant_in_headers_and_listings(c, bucket):
    c.put_object(Bucket=bucket, Key="o", Body=b"x")
    at = c.head_object(Bucket=bucket, Key="o")["LastModified"]
    assert at.microsecond == 0
    assert [o["LastModified"] for o in c.list_objects_v2(Bucket=bucket)["Contents"]] == [at]
    assert [o["LastModified"] for o in c.list_object_versions(Bucket=bucket)["Versions"]] == [at]


def test_a_refused_condition_is_named(c, bucket):
    etag = c.put_object(Bucket=bucket, Key="o", Body=b"1")["ETag"]

    def named(call, **arguments):
        return refused(412, "PreconditionFailed", call, Bucket=bucket, Key="o", **arguments)["Error"]["Condition"]

    assert named(c.put_object, Body=b"2", IfNoneMatch="*") == "If-None-Match"
    assert named(c.put_object, Body=b"2", IfMatch='"other"') == "If-Match"
    assert named(c.get_object, IfMatch='"other"') == "If-Match"
    assert named(c.delete_object, IfMatch='"other"') == "If-Match"
    source = {"CopySource": f"{bucket}/o"}
    assert named(c.copy_object, CopySourceIfNoneMatch=etag, StorageClass="STANDARD", **source) == \
        "x-amz-copy-source-If-None-Match"


def test_an_absent_object_counts_as_deleted(c, bucket):
    c.delete_object(Bucket=bucket, Key="none")
    c.delete_object(Bucket=bucket, Key="none", IfMatch="*")
    gone = c.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "none", "ETag": "x"}, {"Key": "neither"}]})
    assert "Errors" not in gone and [d["Key"] for d in gone["Deleted"]] == ["none", "neither"]
    etag = c.put_object(Bucket=bucket, Key="o", Body=b"1")["ETag"]
    c.delete_object(Bucket=bucket, Key="o", IfMatch=etag)
    refused(404, None, c.head_object, Bucket=bucket, Key="o")


def test_markers_within_and_behind_common_prefixes(c, bucket):
    for key in ("a/1", "a/2", "b", "c/1"):
        c.put_object(Bucket=bucket, Key=key, Body=b"")
        c.create_multipart_upload(Bucket=bucket, Key=key)
    calls = [(c.list_objects, "Marker", "Contents"), (c.list_object_versions, "KeyMarker", "Versions"),
             (c.list_multipart_uploads, "KeyMarker", "Uploads")]
    for call, marker, entries in calls:
        for after, keys, prefixes in [("", ["b"], ["a/", "c/"]), ("a/", ["b"], ["c/"]), ("a/1", ["b"], ["c/"]),
                                      ("a/9", ["b"], ["c/"]), ("b", [], ["c/"]), ("c/0", [], [])]:
            page = call(Bucket=bucket, Delimiter="/", **{marker: after})
            got = ([e["Key"] for e in page.get(entries, [])], [p["Prefix"] for p in page.get("CommonPrefixes", [])])
            assert (got, page["IsTruncated"]) == ((keys, prefixes), False), (call, after)


def test_last_pages_are_not_truncated(c, bucket):
    keys = ["a/1", "a/2", "b", "c/1", "c/2"]
    for key in keys:
        c.put_object(Bucket=bucket, Key=key, Body=b"")
    for delimiter, names in (("", keys), ("/", ["a/", "b", "c/"])):
        for size in (1, 2, 3, len(names), len(names) + 1):
            found, counts = [], []
            for page in c.get_paginator("list_objects_v2").paginate(Bucket=bucket, Delimiter=delimiter,
                                                                    PaginationConfig={"PageSize": size}):
                names_of_page = [o["Key"] for o in page.get("Contents", [])]
                names_of_page += [p["Prefix"] for p in page.get("CommonPrefixes", [])]
                found += sorted(names_of_page)
                counts.append(page["KeyCount"])
            assert found == names and 0 not in counts, (delimiter, size, counts)
    empty = c.list_objects_v2(Bucket=bucket, MaxKeys=0)
    assert (empty["KeyCount"], empty["IsTruncated"]) == (0, False)


@pytest.mark.parametrize("value", ["größe", "👑 " * 40, "plain ASCII, =?", "=?UTF-8?Q?as=5Fsent?="])
def test_metadata_comes_back_mail_safe(c, bucket, value):
    # boto3 refuses to send other than ASCII itself, where browsers and other SDKs do it.
    url = c.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "o"}, ExpiresIn=60)
    split = urllib.parse.urlsplit(url)
    connect = http.client.HTTPSConnection if split.scheme == "https" else http.client.HTTPConnection
    connection = connect(split.netloc, timeout=60)
    connection.request("PUT", f"{split.path}?{split.query}", b"x", {"x-amz-meta-n": value.strip().encode()})
    assert connection.getresponse().status == 200
    got = c.head_object(Bucket=bucket, Key="o")["Metadata"]["n"]
    if value.isascii():
        assert got == value
    else:
        assert got.isascii() and str(email.header.make_header(email.header.decode_header(got))) == value.strip()


def test_buckets_are_paged(c, bucket):
    names = [b["Name"] for b in c.list_buckets()["Buckets"]]
    found = []
    for page in c.get_paginator("list_buckets").paginate(PaginationConfig={"PageSize": 1}):
        assert len(page["Buckets"]) <= 1 and all(b["BucketRegion"] == "us-east-1" for b in page["Buckets"])
        found += [b["Name"] for b in page["Buckets"]]
    assert found == names and bucket in found
    assert c.list_buckets(BucketRegion="eu-central-1")["Buckets"] == []
