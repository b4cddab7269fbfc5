"""The cluster and the data that direct_figures.py and loader_figures.py measure."""

import contextlib
import os
import pathlib
import platform
import resource
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import aistore
import pytest
import weir
from harness.node import ROOT, binary
from https_figures import Servers, cluster

BATCH = 128


class Cost(NamedTuple):
    """Microseconds for each sample: of CPU time, and on the clock."""

    client: float
    servers: float
    wall: float


def measure(servers: Servers, work: Callable[[], int]) -> Cost:
    """`work` returns its number of samples. The client is this process, with the children that have ended."""

    def clocks() -> list[float]:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return [time.process_time() + children.ru_utime + children.ru_stime, servers.cpu_seconds(), time.monotonic()]

    before = clocks()
    samples = work()
    return Cost(*((end - start) / samples * 1e6 for start, end in zip(before, clocks(), strict=True)))


def provenance() -> str:
    commit = subprocess.check_output(["git", "-C", ROOT, "rev-parse", "--short", "HEAD"], text=True).strip()
    build = pathlib.Path(binary()).parent.name
    return f"commit {commit}, {build} build, {os.cpu_count()} cores, Linux {platform.release().split('-')[0]}"


@dataclass
class Site:
    """Three hosts of `weir init` with the bucket `data`. The environment has its key, and the first host's URL."""

    home: pathlib.Path
    servers: Servers
    client: weir.Client
    token: str

    def put(self, key: str, content: bytes) -> None:
        """Stores an object, and the same file below `local`."""
        (path := self.home / "local" / key).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        self.client.write(f"ais://data/{key}", content)

    def sdk(self) -> aistore.Client:
        return aistore.Client(self.client.endpoint, ca_cert=os.environ["SSL_CERT_FILE"], token=self.token, timeout=60)

    def set_cached(self, directory: str, is_cached: bool) -> None:
        """Loads a directory's objects and local files into the page cache, or drops them from it."""
        os.sync()
        for root in [*self.home.glob("?/disk/@ais/data/%ob"), self.home / "local"]:
            for path in root.glob(f"{directory}/*"):
                with open(path, "rb") as file:
                    if is_cached:
                        file.read()
                    else:
                        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


@pytest.fixture
def site(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with contextlib.ExitStack() as running:
        servers = cluster(running, binary(), tmp_path, 3, init_flags=["--redirect-network", "127.0.0.0/8"])
        trust = dict.fromkeys(["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"], str(tmp_path / "1/etc/ca.crt"))
        for name, value in (servers.environment | trust | {"AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}).items():
            monkeypatch.setenv(name, value)
        token = subprocess.check_output([binary(), "token", "--dir", tmp_path / "1/state"], text=True).strip()
        yield Site(tmp_path, servers, weir.Client(), token)
