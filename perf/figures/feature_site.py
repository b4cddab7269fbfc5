"""The servers of feature_figures.py, and one measurement on them."""

import contextlib
import hashlib
import itertools
import os
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

from harness.hub import Hub
from harness.minio import direct, minio
from harness.mount_site import Site as SecureCluster
from harness.node import ORIGIN_KEYS, Node, search_path
from harness.programs import aws_environment
from obstore.store import S3Store

DELAY_MS, RATE = 20, 100e6
BUCKET, OTHER = "data", "other"
NUMBERS = itertools.count()

# The size of each file, by its path.
Shape = Callable[[int], dict[str, int]]
# A shell command with the fields of a `Case` in braces, or a function. It may return bytes or a sequence.
Step = str | Callable[["Case"], Any]


class Far:
    """A server behind `weir-perf far`."""

    def __init__(self, running: contextlib.ExitStack, url: str) -> None:
        command = [os.environ["WEIR_PERF"], "far", url.removeprefix("http://"), str(DELAY_MS), str(RATE)]
        process = running.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        assert process.stdin and process.stdout
        self.asks, self.answers = process.stdin, process.stdout
        self.url = f"http://127.0.0.1:{int(self.answers.readline())}"

    def exchanges(self) -> int:
        """Since the last call."""
        print(file=self.asks, flush=True)
        return int(self.answers.readline())


def shell(command: str, variables: dict[str, str]) -> bytes:
    done = subprocess.run(["bash", "-eo", "pipefail", "-c", command], env=variables, stdin=subprocess.DEVNULL, capture_output=True,
                          timeout=120)
    assert done.returncode == 0, f"{command}: {done.stderr.decode()[-600:]}"
    return done.stdout


def digests(contents: Iterable[bytes]) -> list[bytes]:
    return sorted(hashlib.sha256(content).digest() for content in contents)


class Site:
    """MinIO and a Hub at a distance, and Weir before them: one host over HTTP, or three over HTTPS with keys."""

    def __init__(self, running: contextlib.ExitStack, home: pathlib.Path, hosts: int) -> None:
        self.home, self.prepared = home, set[str]()
        self.inputs: dict[tuple[Shape, int], pathlib.Path] = {}
        memory = running.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm"))
        self.near_url = running.enter_context(minio(lambda _: pathlib.Path(tempfile.mkdtemp(dir=memory))))
        self.origin, self.hub = Far(running, self.near_url), running.enter_context(Hub())
        self.hub.url = Far(running, self.hub.url).url
        for bucket in BUCKET, OTHER:
            direct(self.near_url).create_bucket(Bucket=bucket)
        self.near, self.peer = self.variables(self.near_url), self.variables(self.origin.url) | {"HF_ENDPOINT": self.hub.url}
        (home / "in").mkdir(parents=True)
        settings: dict[str, Any] = {"origins": [self.origin.url], "mountpaths": 1, "shards": 1, "buffers": 512}
        if hosts == 1:
            etl = {"enable": True, "commands": True, "python": {"3.11": "/usr/bin/python3"}}
            node = Node(home / "node", promote_dirs=[home / "in"], etl=etl, mount_socket=f"{memory}/socket", **settings)
            self.hub.name_in(node)
            running.callback(node.stop)
            node.start()
            self.own, self.socket = self.variables(node.url), f"{memory}/socket"
        else:
            cluster = running.enter_context(SecureCluster(home, hosts, **settings))
            trust = dict.fromkeys(["AWS_CA_BUNDLE", "AIS_CLIENT_CA", "SSL_CERT_FILE"], cluster.trust["AIS_CLIENT_CA"])
            self.own, self.socket = self.variables(cluster.url, cluster.keys["root"]) | trust, cluster.socket(cluster.nodes[0])
        self.own |= {"WEIR_ENDPOINT": self.own["AWS_ENDPOINT_URL"], "HF_ENDPOINT": self.own["AWS_ENDPOINT_URL"] + "/v1/hf"}
        shell(f"weir cluster wait; weir ls s3://{BUCKET}; weir ls s3://{OTHER}", self.own)

    def variables(self, url: str, key: Sequence[str] = tuple(ORIGIN_KEYS.values())[:2]) -> dict[str, str]:
        urls = dict.fromkeys(["AWS_ENDPOINT_URL", "S3_ENDPOINT_URL", "RCLONE_S3_ENDPOINT"], url)
        rclone = {"RCLONE_S3_PROVIDER": "Minio", "RCLONE_S3_ENV_AUTH": "true", "RCLONE_S3_NO_CHECK_BUCKET": "true"}
        return {**aws_environment(*key), **urls, **rclone, "PATH": search_path(), "HOME": str(self.home), "LC_ALL": "C"}

    def input(self, shape: Shape, count: int) -> pathlib.Path:
        if (shape, count) not in self.inputs:
            top = self.inputs[shape, count] = self.home / "in" / f"in{next(NUMBERS)}"
            for name, size in shape(count).items():
                (top / name).parent.mkdir(parents=True, exist_ok=True)
                with (top / name).open("wb") as file:
                    file.writelines(random.randbytes(min(size - at, 1 << 24)) for at in range(0, size, 1 << 24))
                # A sync then finds each object newer than its file.
                os.utime(top / name, (1e9, 1e9))
        return self.inputs[shape, count]


def store_of(variables: dict[str, str], bucket: str = BUCKET) -> S3Store:
    trust = {"root_certificate": pathlib.Path(variables["AIS_CLIENT_CA"]).read_bytes()} if "AIS_CLIENT_CA" in variables else {}
    return S3Store(bucket, endpoint=variables["AWS_ENDPOINT_URL"], region="us-east-1", access_key_id=variables["AWS_ACCESS_KEY_ID"],
                   secret_access_key=variables["AWS_SECRET_ACCESS_KEY"], client_options={"allow_http": True, **trust})


class Case:
    """One run of Weir or of its peer. The input is in `dir` and, after a step has stored it, at `src`. `new` names the output."""

    def __init__(self, site: Site, undo: contextlib.ExitStack, row: "Row", count: int, is_weir: bool) -> None:
        self.site, self.undo, self.is_weir, self.count = site, undo, is_weir, count
        self.variables, self.work = (site.own, row.own) if is_weir else (site.peer, row.peer or row.own)
        self.dir, self.names = site.input(row.shape, count), sorted(row.shape(count))
        self.new, self.prefix, self.first, self.last = f"new{next(NUMBERS)}", self.dir.name, self.names[0], self.names[-1]
        self.src, self.dst, self.out = f"{BUCKET}/{self.prefix}", f"{BUCKET}/{self.new}", site.home / self.new
        self.mnt, self.python, self.store = site.home / "mnt", sys.executable, store_of(self.variables)
        self.origin, self.finish = site.origin.url, list[Step]()
        # A client that a step has prepared.
        self.client: Any = None
        self.out.mkdir()
        undo.callback(shutil.rmtree, self.out)

    def do(self, step: Step) -> Any:
        return step(self) if callable(step) else shell(step.format(**vars(self)), self.variables)

    def once(self, command: str, variables: dict[str, str]) -> None:
        if (command := command.format(**vars(self))) not in self.site.prepared:
            self.site.prepared.add(command)
            shell(command, variables)

    def keys(self) -> list[str]:
        return [f"{self.prefix}/{name}" for name in self.names]

    def contents(self) -> Iterator[bytes]:
        return ((self.dir / name).read_bytes() for name in self.names)

    def at_origin(self, prefix: str) -> list[str]:
        return [entry["path"] for page in store_of(self.site.near).list(prefix, chunk_size=1000) for entry in page]


@dataclass(frozen=True)
class Row:
    name: str
    shape: Shape
    # The number of files or of MiB at the large size.
    count: int
    before: Sequence[Step]
    own: Step
    # None if the peer does the same at the origin.
    peer: Step | None
    check: Callable[[Case, Any], bool]
    # The greatest ratio to the peer. None if the peer is a local baseline, beside which the row must only be linear.
    aim: float | None = field(default=1.1)


def measure(site: Site, row: Row, count: int, is_weir: bool) -> tuple[float, int]:
    """The seconds of one run, and its exchanges with the origin."""
    with contextlib.ExitStack() as undo, contextlib.chdir(site.home):
        undo.callback(os.environ.update, dict(os.environ))
        undo.callback(os.environ.clear)
        case = Case(site, undo, row, count, is_weir)
        os.environ.update(case.variables)
        for step in [*row.before, "sync -f {out}"]:
            case.do(step)
        site.origin.exchanges()
        began = time.perf_counter()
        result = case.do(case.work)
        for step in case.finish:
            case.do(step)
        figures = time.perf_counter() - began, site.origin.exchanges()
        assert row.check(case, result), f"{row.name}: a wrong result"
    if left := case.at_origin(case.new) + case.at_origin(f"{case.new}-in"):
        store_of(site.near).delete(left)
    if is_weir:
        case.do(f"weir evict -r s3://{BUCKET}; weir evict -r s3://{OTHER}; weir rmb -f ais://{{new}}")
    return figures
