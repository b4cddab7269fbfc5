"""The cluster and the data that loader_figures.py measures."""

import contextlib
import os
import pathlib
import re
import resource
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import aistore
import pytest
import weir
from harness.node import binary, free_port
from harness.readers import wait_for

HOSTS, SERVER_CPU = 3, str(min(os.sched_getaffinity(0)))


class Cost(NamedTuple):
    """Microseconds for each sample: of CPU time, and on the clock."""

    client: float
    servers: float
    wall: float


def measure(servers: list[int], work: Callable[[], int]) -> Cost:
    """`work` returns its number of samples. The client is this process, with its ended children. `servers` has process IDs."""

    def clocks() -> list[float]:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        # This is Linux's ID of another process's CPU clock.
        of_servers = sum(time.clock_gettime(~pid << 3 | 2) for pid in servers)
        return [time.process_time() + children.ru_utime + children.ru_stime, of_servers, time.monotonic()]

    before = clocks()
    samples = work()
    return Cost(*((end - start) / samples * 1e6 for start, end in zip(before, clocks(), strict=True)))


def start_hosts(running: contextlib.ExitStack, home: pathlib.Path) -> list[int]:
    """Starts the hosts on one core, and creates the bucket `data` with a single copy. Returns their process IDs."""
    port, first, pids = free_port(3), home / "1/etc", []
    for number in range(1, HOSTS + 1):
        own, address = home / str(number), f"127.0.53.{number}"
        (own / "disk").mkdir(parents=True)
        places = ["--disk", own / "disk", "--config-dir", own / "etc", "--dir", own / "state"]
        role = ["--join", first] if pids else ["--admin", "--redirect-network", "127.0.0.0/8"]
        command = [binary(), "init", "--host", address, "--port", str(port), *places, *role]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        command = ["taskset", "-c", SERVER_CPU, binary(), "serve", "--config", own / "etc/weir.toml"]
        node = running.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        running.callback(node.kill)
        pids.append(node.pid)
        url = f"https://{address}:{port}"
        as_admin = {**os.environ, "WEIR_ENDPOINT": url, "WEIR_TOKEN": token_of(own), "AIS_CLIENT_CA": str(first / "ca.crt")}
        wait_for(lambda env=as_admin: subprocess.run([binary(), "ls"], env=env, capture_output=True, check=False).returncode == 0)
    subprocess.run([binary(), "create", "--replicas", "1", "ais://data"], env=as_admin, check=True, stdout=subprocess.DEVNULL)
    return pids


def token_of(host: pathlib.Path) -> str:
    return subprocess.check_output([binary(), "token", "--dir", host / "state"], text=True).strip()


@dataclass
class Site:
    """Three hosts of `weir init` with the bucket `data`. The environment has its key, and the first host's URL."""

    home: pathlib.Path
    servers: list[int]
    client: weir.Client
    token: str

    def put(self, key: str, content: bytes) -> None:
        """Stores an object, and the same file below `local`."""
        (path := self.home / "local" / key).parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
        self.client.write(f"ais://data/{key}", content)

    def sdk(self) -> aistore.Client:
        return aistore.Client(self.client.endpoint, ca_cert=os.environ["SSL_CERT_FILE"], token=self.token, timeout=60)

    def warm(self, directory: str) -> None:
        """Loads a directory's objects and local files into the page cache."""
        os.sync()
        for root in [*self.home.glob("?/disk/@ais/data/%ob"), self.home / "local"]:
            for path in root.glob(f"{directory}/*"):
                path.read_bytes()


@pytest.fixture
def site(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    with contextlib.ExitStack() as running:
        servers = start_hosts(running, tmp_path)
        exports = re.findall("export (.*)", (tmp_path / "1/etc/client.env").read_text())
        client = dict(shlex.split(line)[0].split("=", 1) for line in exports)
        trust = dict.fromkeys(["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"], str(tmp_path / "1/etc/ca.crt"))
        for name, value in (client | trust | {"AWS_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}).items():
            monkeypatch.setenv(name, value)
        yield Site(tmp_path, servers, weir.Client(), token_of(tmp_path / "1"))
