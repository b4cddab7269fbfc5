"""Walks botocore's model of S3, so it grows with the SDK. Each operation has the origin's effect, or fails and changes nothing.

The origin is MinIO, which takes an unknown subresource for the plain operation. So the test also looks at the requests that it gets.
"""

import datetime
import itertools
import urllib.parse

import pytest
from harness.minio import direct, minio
from harness.node import weir
from harness.wire import once
from harness.witness import Witness

botocore = pytest.importorskip("botocore")
import botocore.exceptions  # noqa: E402
import botocore.session  # noqa: E402

MODEL = botocore.session.get_session().get_service_model("s3")
CONTENT, NUMBERS = b"the object", itertools.count()
# These go to hosts of their own.
ELSEWHERE = {"WriteGetObjectResponse", "ListDirectoryBuckets"}
# With the arguments below, these must succeed in a remote bucket.
SERVED = {
    "AbortMultipartUpload", "CompleteMultipartUpload", "CopyObject", "CreateBucket", "CreateMultipartUpload", "DeleteBucket",
    "DeleteObject", "DeleteObjectTagging", "DeleteObjects", "GetBucketAcl", "GetBucketLocation", "GetBucketVersioning", "GetObject",
    "GetObjectAcl", "GetObjectAttributes", "GetObjectTagging", "HeadBucket", "HeadObject", "ListBuckets", "ListMultipartUploads",
    "ListObjectVersions", "ListObjects", "ListObjectsV2", "ListParts", "PutObject", "PutObjectTagging", "UploadPart", "UploadPartCopy",
    "GetBucketAccelerateConfiguration", "GetBucketPolicyStatus", "GetBucketRequestPayment",
}
TAGS = {"TagSet": [{"Key": "new", "Value": "tag"}]}
ARGUMENTS = {
    "Key": "o", "Prefix": "o", "Body": b"other bytes", "PartNumber": 1, "Delete": {"Objects": [{"Key": "o"}]}, "Tagging": TAGS,
    "ObjectAttributes": ["ETag", "ObjectSize"], "Policy": '{"Statement": []}',
}
# The members of responses that differ between two buckets or two servers.
INCIDENTAL = {"ResponseMetadata", "LastModified", "Initiated", "Initiator", "Owner", "UploadId", "NextUploadIdMarker", "Bucket", "Name",
              "Location", "Buckets", "BucketRegion", "ChecksumType", "ChecksumCRC32", "ChecksumAlgorithm", "StorageClass",
              "MaxKeys", "MaxParts", "MaxUploads", "NextPartNumberMarker", "NextKeyMarker", "Prefix"}


@pytest.fixture(scope="module")
def world(scratch, start):
    with minio(scratch) as url, Witness(url) as witness:
        yield start("model", origins=[witness.url]), witness, direct(url)


def example(shape):
    """A value that passes botocore's validation."""
    if shape.type_name == "structure":
        names = shape.required_members or list(shape.members)[:shape.is_tagged_union]
        return {name: example(shape.members[name]) for name in names}
    if shape.type_name == "list":
        return [example(shape.member)]
    if shape.type_name == "string":
        return shape.enum[0] if shape.enum else "x" * max(1, shape.metadata.get("min", 0))
    return {"integer": 1, "long": 1, "boolean": True, "blob": b"x", "map": {}, "timestamp": datetime.datetime(2099, 1, 1)}[shape.type_name]


class Scene:
    """A new bucket with the tagged object `o`, the object `source`, and an upload of `o` with one part."""

    def __init__(self, s3, name, operation=None):
        self.name, self.values = name, ARGUMENTS | {"Bucket": name, "CopySource": f"{name}/source"}
        if operation not in ("CreateBucket", "DeleteBucket"):
            s3.put_object(Bucket=name, Key="o", Body=CONTENT, Tagging="old=tag")
            s3.put_object(Bucket=name, Key="source", Body=b"the source")
            upload = {"Bucket": name, "Key": "o"}
            self.values["UploadId"] = upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
            etag = s3.upload_part(**upload, PartNumber=1, Body=b"a part")["ETag"]
            self.values["MultipartUpload"] = {"Parts": [{"PartNumber": 1, "ETag": etag}]}

    def call(self, s3, operation):
        """The response without its incidental members, or None after an error."""
        shape = MODEL.operation_model(operation).input_shape
        names = {*shape.required_members, *({"Body", "MultipartUpload", "Prefix"} & set(shape.members))}
        arguments = {name: self.values[name] if name in self.values else example(shape.members[name]) for name in names}
        try:
            return essence(getattr(s3, botocore.xform_name(operation))(**arguments))
        except botocore.exceptions.ClientError:
            return None

    def state(self, s3):
        if self.name not in [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]]:
            return None
        state = {}
        for entry in s3.list_objects_v2(Bucket=self.name).get("Contents", []):
            at = {"Bucket": self.name, "Key": entry["Key"]}
            state[entry["Key"]] = s3.get_object(**at)["Body"].read(), s3.get_object_tagging(**at)["TagSet"]
        uploads = s3.list_multipart_uploads(Bucket=self.name, Prefix="o").get("Uploads", [])
        parts = (s3.list_parts(Bucket=self.name, Key=upload["Key"], UploadId=upload["UploadId"]).get("Parts", []) for upload in uploads)
        return state, sorted([part["ETag"] for part in some] for some in parts)


def essence(value):
    if isinstance(value, dict):
        return {name: essence(member) for name, member in value.items() if name not in INCIDENTAL and member}
    return [essence(member) for member in value] if isinstance(value, list) else value.read() if hasattr(value, "read") else value


def remote_scene(origin, through, operation=None):
    name = f"bucket-{next(NUMBERS)}"
    if operation != "CreateBucket":
        origin.create_bucket(Bucket=name)
    return Scene(through, name, operation)


def changes(witness):
    return [(request.method, set(request.query)) for request in witness.take() if request.method not in ("GET", "HEAD")]


def test_each_operation_has_the_effect_of_the_origin_or_none(world):
    node, witness, origin = world
    s3, served = direct(node.url), set()
    scene = remote_scene(origin, s3)
    before = scene.state(origin)
    for operation in sorted(set(MODEL.operation_names) - ELSEWHERE):
        http = MODEL.operation_model(operation).http
        is_change = operation in SERVED and http["method"] not in ("GET", "HEAD")
        used = remote_scene(origin, s3, operation) if is_change else scene
        witness.take()
        response, sent = used.call(s3, operation), changes(witness)
        if response is not None:
            served.add(operation)
            twin = remote_scene(origin, origin, operation)
            assert response == twin.call(origin, operation), operation
            assert used.state(origin) == used.state(s3) == twin.state(origin), operation
        assert bool(sent) == is_change, f"{operation} has sent {sent}"
    assert served == SERVED
    assert scene.state(origin) == scene.state(s3) == before


def test_no_operation_on_a_subresource_touches_a_local_object(world):
    node = world[0]
    weir(node.url, "create", "ais://local")
    s3 = direct(node.url)
    scene = Scene(s3, "local")
    before = scene.state(s3)
    for operation in sorted(set(MODEL.operation_names) - ELSEWHERE - SERVED):
        response = scene.call(s3, operation)
        assert response is None or "{Key+}" not in MODEL.operation_model(operation).http["requestUri"] or "Acl" in operation, operation
        assert scene.state(s3) == before, operation


@pytest.mark.parametrize("method", ["GET", "HEAD", "PUT", "POST", "DELETE"])
def test_an_invented_subresource_or_header_is_refused(world, method):
    node, witness, origin = world
    s3 = direct(node.url)
    scene, empty = remote_scene(origin, s3), remote_scene(origin, s3, "DeleteBucket")
    before, upload = scene.state(origin), urllib.parse.quote(scene.values["UploadId"])
    witness.take()
    for path in f"/{scene.name}/o", f"/{empty.name}", "/absent":
        assert once(node.port, method, f"{path}?invented", b"").status == 501, path
    target = f"/{scene.name}/o" + (f"?uploadId={upload}" if method == "POST" else "")
    assert once(node.port, method, target, b"", [("x-amz-invented", "1")]).status == 501
    assert witness.take() == []
    assert scene.state(origin) == scene.state(s3) == before
