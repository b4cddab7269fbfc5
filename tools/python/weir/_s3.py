"""Calls with an option of s3fs use the cluster's S3 API, so they have the effect that they have in any S3 client."""

from __future__ import annotations

from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any
from urllib.parse import quote
from xml.etree import ElementTree

from weir._options import CONDITIONS

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

    from weir._native import Client

# The largest range of one request. Its response must fit into the 64 MiB that the client holds in memory.
RANGE_BYTES_MAX = 32 << 20


class S3Object:
    """Python may close a file after it has cleared the globals of this module, so sending uses none of them."""

    def __init__(self, client: Client, bucket: str, key: str) -> None:
        """`bucket` is a URI."""
        self.uri = f"{bucket}/{key}"
        self._client, self._bucket, self._key, self._is_named = client, bucket, key, False

    def send(
        self, method: str, query: dict[str, str], headers: dict[str, str], body: ReadableBuffer = b""
    ) -> tuple[dict[str, str], bytes]:
        if not self._is_named and not self._has_its_name():
            raise NotImplementedError(f"{self._bucket}: this option needs the S3 API, where that name is not known to mean this bucket")
        self._is_named = True
        return self._client._send_s3(method, self.uri, query, headers, body)

    def _has_its_name(self) -> bool:
        """A name in the S3 API has neither a provider nor a namespace, so it can belong to another bucket."""
        backing_bucket = self._client._backing_bucket
        expected = backing_bucket(self._bucket)
        try:
            return self._client._send_s3("HEAD", self._bucket, {}, {}, b"")[0].get("weir-bucket") == expected
        except FileNotFoundError:
            # This raises if the bucket itself is missing.
            self._client.list_page(self._bucket, limit=1)
            return False
        except PermissionError:
            # A permission for a prefix does not cover HeadBucket. The list has each bucket in which the caller has any permission.
            name = "://" + self._bucket.rpartition("/")[2]
            return {backing_bucket(uri) for uri in self._client.buckets() if uri.endswith(name)} == {expected}

    def describe(self, version_id: str | None) -> dict[str, Any]:
        """The fields of `info`, for this version or the current one."""
        headers = self.send("HEAD", _version(version_id), {})[0]
        modified = headers.get("last-modified")
        return {
            "type": "file",
            "size": int(headers["content-length"]),
            "mtime": parsedate_to_datetime(modified).timestamp() if modified else 0.0,
            "ETag": headers.get("etag"),
            "ContentType": headers.get("content-type"),
            "StorageClass": headers.get("x-amz-storage-class", "STANDARD"),
            "VersionId": headers.get("x-amz-version-id", version_id),
        }

    def metadata(self, version_id: str | None) -> dict[str, str]:
        headers, prefix = self.send("HEAD", _version(version_id), {})[0], "x-amz-meta-"
        return {name.removeprefix(prefix): value for name, value in headers.items() if name.startswith(prefix)}

    def read(self, described: dict[str, Any], start: int | None, end: int | None) -> bytes:
        """A slice of the described version. The ETag matters in a bucket without versions, where a write replaces that one."""
        start, end, _ = slice(start, end).indices(described["size"])
        query, condition = _version(described["VersionId"]), {"if-match": described["ETag"]} if described["ETag"] else {}
        ranges = (f"bytes={at}-{min(at + RANGE_BYTES_MAX, end) - 1}" for at in range(start, end, RANGE_BYTES_MAX))
        return b"".join(self.send("GET", query, condition | {"range": text})[1] for text in ranges)

    def copy_to(self, destination: S3Object, headers: dict[str, str]) -> str:
        """Returns the ETag that the source had before the copy."""
        etag = self.send("HEAD", {}, {"cache-control": "no-cache"})[0].get("etag", "")
        destination.send("PUT", {}, headers | {"x-amz-copy-source": quote(f"{self._bucket.rpartition('/')[2]}/{self._key}")})
        return etag.strip('"')


class S3Upload:
    """A multipart upload with the methods of `Upload`. Its conditions are evaluated at `complete`."""

    def __init__(self, target: S3Object, headers: dict[str, str]) -> None:
        self._conditions = {name: value for name, value in headers.items() if name in CONDITIONS.values()}
        description = {name: value for name, value in headers.items() if name not in self._conditions}
        document = ElementTree.fromstring(target.send("POST", {"uploads": ""}, description)[1])
        self._target, self._query = target, {"uploadId": document.findtext("{*}UploadId", "")}
        self._parts: list[str] = []

    def write(self, part: ReadableBuffer) -> None:
        number = len(self._parts) + 1
        etag = self._target.send("PUT", self._query | {"partNumber": f"{number}"}, {}, part)[0]["etag"]
        self._parts.append(f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")

    def complete(self) -> None:
        document = f"<CompleteMultipartUpload>{''.join(self._parts)}</CompleteMultipartUpload>"
        self._target.send("POST", self._query, self._conditions, document.encode())

    def abort(self) -> None:
        self._target.send("DELETE", self._query, {})


def _version(version_id: str | None) -> dict[str, str]:
    return {} if version_id is None else {"versionId": version_id}
