"""The keyword options of the file system. Those of s3fs become headers of the S3 API, and an unknown one raises."""

import re
from collections.abc import Collection, Mapping
from typing import Any

# A copy takes these from its source, unless it has `MetadataDirective="REPLACE"`.
CONTENT = {
    "CacheControl": "cache-control",
    "ContentDisposition": "content-disposition",
    "ContentEncoding": "content-encoding",
    "ContentLanguage": "content-language",
    "ContentType": "content-type",
    "Metadata": "x-amz-meta-",
}
# The options that describe a new object.
OBJECT = CONTENT | {
    "ACL": "x-amz-acl",
    "acl": "x-amz-acl",
    "BucketKeyEnabled": "x-amz-server-side-encryption-bucket-key-enabled",
    "ServerSideEncryption": "x-amz-server-side-encryption",
    "SSEKMSEncryptionContext": "x-amz-server-side-encryption-context",
    "SSEKMSKeyId": "x-amz-server-side-encryption-aws-kms-key-id",
    "StorageClass": "x-amz-storage-class",
    "Tagging": "x-amz-tagging",
}
CONDITIONS = {"IfMatch": "if-match", "IfNoneMatch": "if-none-match"}
WRITE = OBJECT | CONDITIONS
COPY = WRITE | {
    "CopySourceIfMatch": "x-amz-copy-source-if-match",
    "CopySourceIfNoneMatch": "x-amz-copy-source-if-none-match",
    "MetadataDirective": "x-amz-metadata-directive",
    "TaggingDirective": "x-amz-tagging-directive",
}

TEXT = ("encoding", "errors", "newline")
# The options that calls such as `get` and `put` pass on to `open`.
_OPEN = {"autocommit", "block_size", "cache_options", "cache_type", "compression", *TEXT}
OPEN_TO_READ = _OPEN | {"size", "version_id"}
OPEN_TO_WRITE = _OPEN | WRITE.keys()

_HEADER_NAME = re.compile(r"[\w!#$%&'*+.^`|~-]+", re.ASCII)
_HEADER_VALUE = re.compile(r"[\t -~]*")


def expect_known(options: Mapping[str, Any], known: Collection[str]) -> None:
    if unknown := sorted(name for name in options if name not in known):
        raise TypeError(f"unsupported option {', '.join(unknown)}: expected one of {', '.join(sorted(known))}")


def without_text(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options of a binary file. As Python's `open` does, it takes those of a text file only if they are `None`."""
    if given := [name for name in TEXT if options.get(name) is not None]:
        raise ValueError(f"{given[0]} needs a text mode, such as 'r' or 'w'")
    return {name: value for name, value in options.items() if name not in TEXT}


def headers_of(options: Mapping[str, Any], known: Mapping[str, str]) -> dict[str, str]:
    expect_known(options, known)
    headers: dict[str, str] = {}
    for name, value in options.items():
        if name == "Metadata":
            for key, text in value.items():
                if not _HEADER_NAME.fullmatch(key):
                    raise ValueError(f"Metadata: expected keys that are valid in the name of an HTTP header, got {key!r}")
                headers[known[name] + key.lower()] = _header_value(f"Metadata[{key!r}]", text)
        elif name == "BucketKeyEnabled" and isinstance(value, bool):
            headers[known[name]] = str(value).lower()
        # In s3fs, `acl=False` is the default.
        elif name != "acl" or value:
            headers[known[name]] = _header_value(name, value)
            if not value.strip():
                raise ValueError(f"{name} is empty: omit it, or give it a value")
    return headers


def headers_of_copy(options: Mapping[str, Any]) -> dict[str, str]:
    """Refuses the options that S3 would ignore for lack of a directive."""
    headers = headers_of(options, COPY)
    for names, directive in (CONTENT.keys(), "MetadataDirective"), ({"Tagging"}, "TaggingDirective"):
        if (given := options.keys() & names) and options.get(directive) != "REPLACE":
            raise ValueError(f"a copy keeps the {min(given)} of its source: add {directive}='REPLACE'")
    return headers


def _header_value(name: str, value: object) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{name}: expected a string, got {value!r}")
    if not _HEADER_VALUE.fullmatch(value):
        raise ValueError(f"{name}: expected printable ASCII, got {value!r}")
    return value
