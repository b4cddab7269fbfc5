"""The cluster of the soak test, with its origin, its dataset and its clients."""

import contextlib
import os
import pathlib
import random
import tempfile
from collections.abc import Iterator

import weir
from faults import Site, WeirHost, site
from gray_rows import CLIENT
from harness.data import MIB
from harness.minio import direct
from harness.mount import Mount
from harness.wire import once
from soak_report import Report

# The count and the size range of objects that are journaled, cached whole, and cached in blocks: about 370 MiB.
DATASET = (1000, 0, 64 << 10), (160, 64 << 10, 2 * MIB), (16, 9 * MIB, 13 * MIB)
# On disks of 2 GiB, these percentages leave room for about a third of the dataset.
WATERMARKS = "space.cleanupwm=5", "space.lowwm=6", "space.highwm=8"
TTL_SECONDS = 5


class SoakSite:
    """Three hosts. The clients use `endpoint`, which no event restarts, so that its leaks add up."""

    def __init__(self, at: Site, seed: int) -> None:
        self.at, self.seed, self.report = at, seed, Report()
        self.dataset: dict[str, bytes] = {}
        # The path of a socket has at most 107 bytes.
        self._socket = at.undo.enter_context(tempfile.TemporaryDirectory(prefix="weir")) + "/mount.sock"
        self.hosts: list[WeirHost] = at.start_weir([{"mount_socket": self._socket} if n == CLIENT else {} for n in range(3)])
        self.endpoint = self.hosts[CLIENT]
        self.endpoint.weir("config", "set", *WATERMARKS)
        self.endpoint.weir("cache", "set", "s3://remote/live/", "--max-age", f"{TTL_SECONDS}s")
        for saver in "package", "mount":
            self.endpoint.weir("cache", "set", f"s3://remote/checkpoints/{saver}/", "--write-back")
        self._origin = direct(at.origin.url)
        self._credentials, self.staging = at.memory / "client.env", at.memory / "staging"
        self._credentials.write_text((self.hosts[0].base / "etc/client.env").read_text().replace(self.hosts[0].url, self.endpoint.url))
        self.staging.mkdir()
        self.client = weir.Client(credentials=self._credentials)
        self.mounts: list[Mount] = []

    def random(self, purpose: str) -> random.Random:
        """Each purpose has its own sequence, so that the timing of threads changes no choice."""
        return random.Random(f"{self.seed} {purpose}")

    def store_dataset(self, shape: tuple[tuple[int, int, int], ...]) -> None:
        draw = self.random("dataset")
        for number, size in enumerate([draw.randint(least, most) for count, least, most in shape for _ in range(count)]):
            key = f"data/{number % 20:02}/{number:05}"
            self.dataset[key] = draw.randbytes(size)
            self.write_origin(key, self.dataset[key])

    def mount(self, prefix: str, is_writable: bool = False) -> pathlib.Path:
        flags = ["--credentials", self._credentials, "--socket", self._socket, "--memory", "128MiB"]
        flags += ["--write", "--staging", self.staging] if is_writable else []
        mount = Mount(f"s3://remote/{prefix}", self.at.base / ("writable-mount" if is_writable else "read-only-mount"), *flags)
        self.mounts.append(self.at.undo.enter_context(mount))
        return mount.dir

    def keys(self, uri: str) -> list[str]:
        keys, token = [], ""
        while True:
            page, token = self.client.list_page(uri, token=token)
            keys += [info.key for info in page]
            if not token:
                return keys

    def write_origin(self, key: str, body: bytes) -> None:
        assert once(self.at.origin.port, "PUT", f"/remote/{key}", body).status == 200

    def read_origin(self, key: str) -> bytes | None:
        answer = once(self.at.origin.port, "GET", f"/remote/{key}")
        return answer.body if answer.status == 200 else None

    def origin_keys(self, prefix: str) -> list[str]:
        pages = self._origin.get_paginator("list_objects_v2").paginate(Bucket="remote", Prefix=prefix)
        return [entry["Key"] for page in pages for entry in page.get("Contents", [])]


@contextlib.contextmanager
def soak_site(base: pathlib.Path, seed: int, dataset: tuple[tuple[int, int, int], ...] = DATASET) -> Iterator[SoakSite]:
    with site(base) as at:
        soak = SoakSite(at, seed)
        soak.store_dataset(dataset)
        yield soak


def files_below(top: pathlib.Path) -> list[pathlib.Path]:
    """Skips directories that vanish meanwhile."""
    return [pathlib.Path(directory, name) for directory, _, names in os.walk(top) for name in names]
