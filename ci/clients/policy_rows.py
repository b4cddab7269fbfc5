"""The rows of test_policies.py: every route of both APIs that touches a bucket, with the actions of a policy that it needs.

In a row, `{o}` is an object of the bucket `data`, `{p}` its prefix and `{u}` an open upload of it. Every caller may use the bucket `out`.
"""

import collections
import json

Row = collections.namedtuple("Row", "name needs method target body headers")
GET, PUT, DELETE, LIST = "GetObject", "PutObject", "DeleteObject", "ListBucket"
# No policy can allow such a route, and only `s3:*` denies it.
OTHER = "Other"
OBJECT, BUCKET = "/v1/objects/data/{o}?provider=ais", "/v1/buckets/data?provider=ais"
DATA, OUT = {"name": "data", "provider": "ais"}, {"name": "out", "provider": "ais"}
TAGS = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>"
PARTS = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
CORS = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
EXPIRY = ("<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>none/</Prefix></Filter>"
          "<Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>")
BLOCK = "<PublicAccessBlockConfiguration><BlockPublicAcls>false</BlockPublicAcls></PublicAccessBlockConfiguration>"


def row(name, needs, line, body=None, **headers):
    text = json.dumps(body) if isinstance(body, dict) else body
    return Row(name, set(needs), *line.split(" "), text, [(key.replace("_", "-"), value) for key, value in headers.items()])


def action(name, needs, line, value=None, **more):
    return row(name, needs, line, {"action": name, "value": value, **more})


ON_OBJECTS = [
    row("GetObject", [GET], "GET /s3/data/{o}"),
    row("GetObject", [GET], "GET /data/{o}", Range="bytes=0-2000"),
    row("GetObject", ["GetObjectVersion"], "GET /s3/data/{o}?versionId=null"),
    row("HeadObject", [GET], "HEAD /s3/data/{o}"),
    row("GetObjectAttributes", [GET], "GET /s3/data/{o}?attributes", x_amz_object_attributes="ETag"),
    row("PutObject", [PUT], "PUT /s3/data/{o}", "new"),
    row("CopyObject", [GET], "PUT /s3/out/{o}", "", x_amz_copy_source="data/{o}"),
    row("CopyObject", [PUT], "PUT /s3/data/{o}", "", x_amz_copy_source="out/plain"),
    row("DeleteObject", [DELETE], "DELETE /s3/data/{o}"),
    row("DeleteObjects", [DELETE], "POST /s3/data?delete", "<Delete><Object><Key>{o}</Key></Object></Delete>"),
    row("CreateMultipartUpload", [PUT], "POST /s3/data/{o}?uploads", ""),
    row("UploadPart", [PUT], "PUT /s3/data/{o}?uploadId={u}&partNumber=2", "new"),
    row("UploadPartCopy", [PUT, GET], "PUT /s3/data/{o}?uploadId={u}&partNumber=2", "", x_amz_copy_source="data/{o}"),
    row("ListParts", ["ListMultipartUploadParts"], "GET /s3/data/{o}?uploadId={u}"),
    row("CompleteMultipartUpload", [PUT], "POST /s3/data/{o}?uploadId={u}", PARTS),
    row("AbortMultipartUpload", ["AbortMultipartUpload"], "DELETE /s3/data/{o}?uploadId={u}"),
    row("GetObjectTagging", ["GetObjectTagging"], "GET /s3/data/{o}?tagging"),
    row("PutObjectTagging", ["PutObjectTagging"], "PUT /s3/data/{o}?tagging", TAGS),
    row("DeleteObjectTagging", ["DeleteObjectTagging"], "DELETE /s3/data/{o}?tagging"),
    row("PutObjectTagging", ["PutObjectVersionTagging"], "PUT /s3/data/{o}?tagging&versionId=null", TAGS),
    row("DeleteObjectTagging", ["DeleteObjectVersionTagging"], "DELETE /s3/data/{o}?tagging&versionId=null"),
    row("GetObjectAcl", ["GetObjectVersionAcl"], "GET /s3/data/{o}?acl&versionId=null"),
    row("PutObjectAcl", ["PutObjectVersionAcl"], "PUT /s3/data/{o}?acl&versionId=null", "", x_amz_acl="private"),
    row("GetObjectAcl", ["GetObjectAcl"], "GET /s3/data/{o}?acl"),
    row("PutObjectAcl", ["PutObjectAcl"], "PUT /s3/data/{o}?acl", "", x_amz_acl="private"),
    row("GetObjectSubresource", ["GetObjectRetention"], "GET /s3/data/{o}?retention"),
    row("read", [GET], f"GET {OBJECT}"),
    row("read by the short path", [GET], "GET /ais/data/{o}?provider=ais"),
    row("read a member", [GET], f"GET {OBJECT}&archpath=member.txt"),
    row("properties", [GET], f"HEAD {OBJECT}"),
    row("write", [PUT], f"PUT {OBJECT}", "new"),
    row("append", [PUT], f"PUT {OBJECT}&append_type=append", "new"),
    row("write a part", [PUT], f"PUT {OBJECT}&uploadId={{u}}&partNumber=2", "new"),
    row("copy out", [GET], f"PUT {OBJECT}&object_to=ais%2F%40%23%2Fout%2F{{o}}", ""),
    row("copy in", [PUT], "PUT /v1/objects/out/plain?provider=ais&object_to=ais%2F%40%23%2Fdata%2F{o}", ""),
    row("set metadata", [PUT], f"PATCH {OBJECT}", {"action": "", "value": {"k": "v"}}),
    row("delete", [DELETE], f"DELETE {OBJECT}"),
    row("get-batch", [GET], "GET /v1/ml/moss/data?provider=ais", {"in": [{"objname": "{o}"}]}),
    row("get-batch of another bucket", [GET], "GET /v1/ml/moss/out?provider=ais", {"in": [{"objname": "{o}", "bucket": "data"}]}),
    row("rename-obj", [GET, PUT, DELETE], f"POST {OBJECT}", {"action": "rename-obj", "name": "{o}.new"}),
    action("check-lock", [GET], f"POST {OBJECT}"),
    action("mpt-upload", [PUT], f"POST {OBJECT}"),
    action("mpt-complete", [PUT], f"POST {OBJECT}&uploadId={{u}}", [{"part-number": 1, "etag": "{etag}"}]),
    action("mpt-abort", [DELETE], f"DELETE {OBJECT}&uploadId={{u}}"),
    action("delete-selection", [DELETE], f"POST {BUCKET}", {"id": "1", "objnames": ["{o}"]}),
    action("delete-selection", [DELETE], f"POST {BUCKET}", {"id": "1", "prefixes": ["{p}"]}),
    action("delete-listrange", [DELETE], f"DELETE {BUCKET}", {"objnames": ["{o}"]}),
    action("delete-listrange", [DELETE], f"DELETE {BUCKET}", {"template": "{p}"}),
    action("copy-listrange", [GET], f"POST {BUCKET}", {"objnames": ["{o}"], "tobck": OUT}),
    action("copy-listrange", [PUT], "POST /v1/buckets/out?provider=ais", {"objnames": ["plain"], "tobck": DATA, "prepend": "{p}"}),
    action("copy-bck", [GET], f"POST {BUCKET}&bck_to=ais%2F%40%23%2Fout%2F", {"prefix": "{p}"}),
    action("archive", [GET], f"PUT {BUCKET}", {"objnames": ["{o}"], "archname": "{o}", "tobck": OUT}),
    action("archive", [PUT], "PUT /v1/buckets/out?provider=ais", {"objnames": ["plain"], "archname": "{o}", "tobck": DATA}),
]

ON_THE_BUCKET = [
    row("HeadBucket", [LIST], "HEAD /s3/data"),
    row("ListObjects", [LIST], "GET /s3/data"),
    row("ListObjects", [LIST], "GET /s3/data?list-type=2&prefix=open/"),
    row("ListObjectVersions", ["ListBucketVersions"], "GET /s3/data?versions"),
    row("ListMultipartUploads", ["ListBucketMultipartUploads"], "GET /s3/data?uploads"),
    row("GetBucketLocation", ["GetBucketLocation"], "GET /s3/data?location"),
    row("GetBucketAcl", ["GetBucketAcl"], "GET /s3/data?acl"),
    row("PutBucketAcl", ["PutBucketAcl"], "PUT /s3/data?acl", "", x_amz_acl="private"),
    row("GetBucketVersioning", ["GetBucketVersioning"], "GET /s3/data?versioning"),
    row("PutBucketVersioning", ["PutBucketVersioning"], "PUT /s3/data?versioning",
        "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>"),
    row("GetBucketSubresource", ["GetBucketLogging"], "GET /s3/data?logging"),
    row("DeleteBucketSubresource", [OTHER], "DELETE /s3/data?encryption"),
    row("GetBucketPolicy", ["GetBucketPolicy"], "GET /s3/data?policy"),
    row("GetBucketPolicyStatus", ["GetBucketPolicyStatus"], "GET /s3/data?policyStatus"),
    # The bucket is not empty, and these policies are not valid. So a call that is permitted changes nothing.
    row("DeleteBucket", ["DeleteBucket"], "DELETE /s3/data"),
    row("PutBucketPolicy", ["PutBucketPolicy"], "PUT /s3/data?policy", "{}"),
    row("set a policy", ["PutBucketPolicy"], "PUT /v1/documents/data/policy", "{}"),
    row("show a policy", ["GetBucketPolicy"], "GET /v1/documents/data/policy"),
    *(each for name, query, right, body in [("BucketCors", "cors", "BucketCORS", CORS), ("BucketTagging", "tagging", "BucketTagging", TAGS),
                                            ("BucketLifecycleConfiguration", "lifecycle", "LifecycleConfiguration", EXPIRY),
                                            ("PublicAccessBlock", "publicAccessBlock", "BucketPublicAccessBlock", BLOCK)]
      for each in [row(f"Put{name}", [f"Put{right}"], f"PUT /s3/data?{query}", body),
                   row(f"Get{name}", [f"Get{right}"], f"GET /s3/data?{query}"),
                   row(f"show {query}", [f"Get{right}"], f"GET /v1/documents/data/{query}"),
                   row(f"Delete{name.removesuffix('Configuration')}", [f"Put{right}"], f"DELETE /s3/data?{query}"),
                   row(f"remove {query}", [f"Put{right}"], f"DELETE /v1/documents/data/{query}")]),
    row("properties of a bucket", [LIST], f"HEAD {BUCKET}"),
    action("list", [LIST], f"GET {BUCKET}", {}),
    action("summary-bck", [LIST], f"GET {BUCKET}", {}),
    action("set-bprops", [OTHER], f"PATCH {BUCKET}", {}),
    action("reset-bprops", [OTHER], f"PATCH {BUCKET}"),
]

REMOTE = "/v1/buckets/far?provider=aws"
# These would change the bucket or start much work. They are crossed only with a denial of everything, which binds administrators.
ONLY_DENIED = [
    action("destroy-bck", [], f"DELETE {BUCKET}"),
    action("move-bck", [], f"POST {BUCKET}&bck_to=ais%2F%40%23%2Fmoved%2F"),
    action("make-n-copies", [], f"POST {BUCKET}", 2),
    action("ec-encode", [], f"POST {BUCKET}", json.dumps({"enabled": True, "parity_slices": 1, "objsize_limit": -1})),
    action("rename-prefix", [], f"POST {BUCKET}", {"from": "open/", "to": "moved/", "id": "0" * 16}),
    action("index-shard", [], f"POST {BUCKET}", {}),
    action("etl-bck", [], f"POST {BUCKET}&bck_to=ais%2F%40%23%2Fout%2F", {"id": "to-upper"}),
    action("etl-listrange", [], f"POST {BUCKET}", {"id": "to-upper", "objnames": ["{o}"], "tobck": OUT}),
    row("read through a transformer", [], f"GET {OBJECT}&etl_name=to-upper"),
    row("read through a transformer by S3", [], "GET /s3/data/{o}?etl_name=to-upper"),
    row("promote", [], "POST /v1/objects/data?provider=ais", {"action": "promote", "name": "/nowhere", "value": {"src": "/nowhere"}}),
    row("download", [], "POST /v1/download", {"type": "single", "link": "http://127.0.0.1:1/x", "object_name": "x", "bucket": DATA}),
    row("sort", [], "POST /v1/sort", {"input_bck": DATA, "input_format": {"template": "in-{0..1}.tar"}, "input_extension": ".tar",
                                      "output_bck": OUT, "output_format": "out-{0..1}.tar"}),
    action("prefetch-listrange", [], f"POST {REMOTE}", {"template": "{p}"}),
    action("evict-listrange", [], f"DELETE {REMOTE}", {"template": "{p}"}),
    action("prefetch-selection", [], f"POST {REMOTE}", {"id": "1", "objnames": ["{o}"]}),
    action("evict-selection", [], f"POST {REMOTE}", {"id": "1", "prefixes": ["{p}"]}),
    action("evict-remote-bck", [], f"DELETE {REMOTE}"),
    action("create-inventory", [], f"POST {REMOTE}", {"name": "all"}),
    action("show-inventory", [], f"GET {REMOTE}", {}),
    action("destroy-inventory", [], f"DELETE {REMOTE}"),
    row("blob-download", [], "POST /v1/objects/far?provider=aws", {"action": "blob-download", "name": "x", "value": {}}),
    row("read a remote object", [], "GET /s3/far/x"),
]
# Every test calls the first. The others name no bucket that exists.
WITHOUT_ROW = {"DeleteBucketPolicy", "ListBuckets", "CreateBucket", "create-bck"}
