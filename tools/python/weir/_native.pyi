"""The binding of the crate `weir-client`.

A URI is `s3://bucket/key`, `ais://bucket/key`, or any other form that the command line takes. Keys are not escaped.
Calls release the GIL and end on Ctrl-C. A failure is an `OSError` with the URI in `filename`: `FileNotFoundError`,
`PermissionError`, `FileExistsError` or `ChangedError` where one applies. A malformed argument raises `ValueError`.
"""

import os
from collections.abc import Callable, Sequence
from typing import Any, Self, final, overload

from _typeshed import ReadableBuffer, WriteableBuffer

VERSION: str

class ChangedError(OSError):
    """An object or a dataset is not the expected version."""

@final
class Buffer:
    """Received bytes. Their memory is reused when the buffer and its last view are gone. It is pickled as `bytes`."""

    def __buffer__(self, flags: int, /) -> memoryview: ...
    def __len__(self) -> int: ...
    @overload
    def __getitem__(self, at: int, /) -> int: ...
    @overload
    def __getitem__(self, at: slice, /) -> memoryview: ...
    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str: ...

@final
class Info:
    """An object, or a directory in a listing. The key of a directory ends with a slash."""

    key: str
    size: int
    is_dir: bool
    modified_ns: int
    # Differs between the contents of a key. None if a listing does not tell it.
    version: int | None
    # Without quotes. None in a listing, and if the object has none.
    etag: str | None

@final
class Item:
    """An object or a member of an archive, or a range of either. As in a slice, `end` is exclusive and may lie past the end."""

    def __new__(
        cls, uri: str, *, member: str | None = None, start: int = 0, end: int | None = None, version: int | None = None
    ) -> Self: ...

@final
class Upload:
    """A multipart upload. The object appears at `complete`."""

    def write(self, part: ReadableBuffer) -> None:
        """Sends the next of at most 10,000 parts. All but the last need 5 MiB."""

    def complete(self) -> None: ...
    def abort(self) -> None: ...

@final
class Append:
    """An append to an object, which changes at `complete`. Among concurrent appends, the last one to complete wins."""

    def write(self, part: ReadableBuffer) -> None:
        """Sends the next of at most 9,999 parts, of any size."""

    def complete(self) -> None: ...
    def abort(self) -> None: ...

class Client:
    """Use the subclass `weir.Client`, which can be pickled and reads into tensors."""

    def __new__(
        cls, endpoint: str | None = None, *, token: str | None = None, credentials: str | os.PathLike[str] | None = None
    ) -> Self: ...
    @property
    def endpoint(self) -> str: ...
    def __getstate__(self) -> bytes | None: ...
    def __setstate__(self, map: bytes) -> None: ...
    def _start_from(self, other: Client) -> bool: ...
    def read(self, item: str | Item) -> Buffer: ...
    def read_many(self, items: Sequence[str | Item]) -> list[Buffer]:
        """Reads with one request for each owner. Raises the error of the first item that fails."""

    def try_read_many(self, items: Sequence[str | Item]) -> list[Buffer | OSError]: ...
    def read_into(self, uri: str, out: WriteableBuffer, *, offset: int = 0, version: int | None = None) -> int:
        """Fills all of `out` from one version, in parallel, and returns its size. Fails if the object ends earlier."""

    def stat(self, uri: str) -> Info: ...
    def list_page(self, uri: str, *, recursive: bool = True, token: str = "", limit: int = 0) -> tuple[list[Info], str]:
        """Lists keys that begin with the key of `uri`. The token is empty after the last page."""

    def buckets(self) -> list[str]:
        """The URIs of all buckets."""

    def create_bucket(self, uri: str) -> None:
        """Creates a bucket, unless it exists."""

    def write(self, uri: str, data: ReadableBuffer, *, exclusive: bool = False) -> None:
        """Stores an object of any size. With `exclusive`, an existing object raises `FileExistsError`."""

    def upload(self, uri: str, *, exclusive: bool = False) -> Upload: ...
    def append(self, uri: str) -> Append:
        """Starts from the object's current content, or from nothing if it is missing."""

    def delete(self, uri: str, *, etag: str | None = None) -> None: ...
    def copy(self, source: str, destination: str) -> str:
        """Copies the current version, and returns its ETag. With that, `delete` raises `ChangedError` for any other."""

    def _send_s3(
        self, method: str, uri: str, query: dict[str, str], headers: dict[str, str], body: ReadableBuffer
    ) -> tuple[dict[str, str], bytes]:
        """One request to the S3 API, which ignores the provider of the URI. All names of headers are in lower case."""

    def _backing_bucket(self, uri: str) -> str:
        """The canonical URI of the bucket that has the objects."""

@final
class Bulk:
    """Works on many objects in parallel, and ends at the first error.

    `progress` gets the number of a file, and its bytes so far with its size, or `None` at its end. Any thread may call it.
    """

    def __new__(cls, client: Client, progress: Callable[[int, tuple[int, int] | None], None] | None = None) -> Self: ...
    def get(self, pairs: Sequence[tuple[str, str]]) -> list[int]:
        """Returns the numbers of the objects that are missing or denied."""

    def put(self, pairs: Sequence[tuple[str, str]]) -> None: ...
    def write(self, pairs: Sequence[tuple[str, ReadableBuffer]]) -> None: ...
    def copy(self, pairs: Sequence[tuple[str, str]]) -> None: ...
    def delete(self, uris: Sequence[str]) -> None:
        """A missing object is no error, but a missing bucket is."""

@final
class Router:
    """The cluster map for `weir.route`. The variables override the environment, and an empty value unsets one."""

    def __new__(cls, variables: list[tuple[str, str]], previous: Router | None) -> Self: ...
    def find(self, uri: str, target: str | None = None) -> Node | None:
        """The owner of an object, or the target with this ID, if it is reachable."""

    def standby(self) -> Node | None:
        """A live gateway, if the endpoint is down."""

    def doubt_endpoint(self) -> None: ...

@final
class Node:
    url: str
    map_version: int

    def note_map(self, version: int) -> None: ...
    def note_failure(self) -> None: ...

@final
class Schedule:
    """One rank's share of some positions of an epoch. `shuffle` has the seed and the epoch."""

    def __new__(
        cls, samples: int, shuffle: tuple[int, int] | None, positions: tuple[int, int], batch_size: int, rank: int, ranks: int
    ) -> Self: ...
    def steps(self) -> int: ...
    def position(self, step: int) -> int: ...
    def batch(self, step: int) -> list[int]: ...

@final
class Prefetch:
    """Reads samples in order, at most `budget` bytes ahead."""

    def __new__(cls, client: Client, budget: int) -> Self: ...
    def extend(self, index: Index, indices: list[int]) -> None: ...
    def take(self, count: int) -> list[dict[str, Any]]: ...

@final
class Index:
    """A file that lists the samples of a dataset."""

    def __new__(cls, path: str | os.PathLike[str]) -> Self: ...
    @staticmethod
    def write(
        path: str | os.PathLike[str],
        client: Client,
        uris: list[str],
        shards: bool,
        suffixes: list[str],
        progress: Callable[[int, int], None],
    ) -> tuple[str, str | None]:
        """Returns the fingerprint, and a warning if data may be left out. `progress` gets the listed shards, and all."""

    def write_sorted(self, path: str | os.PathLike[str]) -> str:
        """Writes a copy in which the samples of each shard are sorted by key, and returns its fingerprint."""

    @property
    def fingerprint(self) -> str: ...
    def load_map(self, client: Client) -> None: ...
    def fileno(self) -> int: ...
    def __len__(self) -> int: ...
    def read(self, client: Client, indices: list[int]) -> list[dict[str, Any]]: ...
    def describe(self, indices: Sequence[int]) -> list[tuple[str, str, int]]:
        """The key, the URI and the bytes of each sample."""
