"""The workloads of the soak test. They compare every byte that they read, and only the clients themselves retry a call."""

import abc
import collections
import contextlib
import os
import threading
import time
from collections.abc import Collection, Iterable

from harness.data import MIB
from soak_events import EVENTS, RESIZES
from soak_report import Violation
from soak_site import TTL_SECONDS, SoakSite

# The pace of each epoch. The test looks for faults that need time, and leaves the cores to others.
BYTES_PER_SECOND = MIB
PART_BYTES = 5 * MIB


def check_bytes(what: str, got: bytes | None, expected: bytes) -> None:
    if got is None:
        raise Violation(f"{what} is missing")
    if got != expected:
        at = next((at for at, (a, b) in enumerate(zip(got, expected, strict=False)) if a != b), min(len(got), len(expected)))
        raise Violation(f"{what} differs at byte {at}: expected {len(expected)} bytes, got {len(got)}")


def check_keys(what: str, got: Iterable[str], expected: Iterable[str]) -> None:
    have, want = collections.Counter(got), collections.Counter(expected)
    if have != want:
        raise Violation(f"{what} lacks {sorted(want - have)[:5]}, and has the extra keys {sorted(have - want)[:5]}")


class Workload(abc.ABC):
    name: str
    # The counts that must keep rising.
    progress: tuple[str, ...] = ("bytes checked",)
    may_fail_during: Collection[str] = ()

    def __init__(self, soak: SoakSite) -> None:
        self.soak, self.client, self.random = soak, soak.client, soak.random(self.name)

    @abc.abstractmethod
    def step(self) -> float:
        """Does some work, and returns the seconds from its start to the next step."""

    def run(self, ended: threading.Event) -> None:
        due = 0.0
        while not ended.wait(max(0, due - time.monotonic())):
            began, pause = time.monotonic(), 5.0
            with self.soak.report.checking(self.name, self.may_fail_during):
                pause = self.step()
            due = began + pause

    def count(self, what: str, amount: int = 1) -> None:
        self.soak.report.count(f"{self.name}: {what}", amount)

    def check(self, what: str, got: bytes | None, expected: bytes) -> None:
        check_bytes(what, got, expected)
        self.count("bytes checked", len(expected))


class Epochs(Workload):
    """Lists the dataset, and reads it in a new order."""

    def __init__(self, soak: SoakSite) -> None:
        super().__init__(soak)
        self.unread: list[str] = []

    @abc.abstractmethod
    def keys(self) -> list[str]: ...

    @abc.abstractmethod
    def read(self, keys: list[str]) -> list[bytes]: ...

    def step(self) -> float:
        dataset = self.soak.dataset
        if not self.unread:
            self.unread = self.random.sample(list(dataset), len(dataset))
            check_keys("the listing", self.keys(), dataset.keys())
        batch, self.unread = self.unread[:8], self.unread[8:]
        for key, got in zip(batch, self.read(batch), strict=True):
            self.check(key, got, dataset[key])
        self.count("objects", len(batch))
        self.count("epochs", not self.unread)
        return sum(len(dataset[key]) for key in batch) / BYTES_PER_SECOND


class PackageEpochs(Epochs):
    name = "package epochs"

    def keys(self) -> list[str]:
        return self.soak.keys("s3://remote/data/")

    def read(self, keys: list[str]) -> list[bytes]:
        first, *others = (f"s3://remote/{key}" for key in keys)
        buffer = bytearray(self.client.stat(first).size)
        self.client.read_into(first, buffer)
        return [bytes(buffer), *map(bytes, self.client.read_many(others))]


class MountEpochs(Epochs):
    name = "mount epochs"

    def __init__(self, soak: SoakSite) -> None:
        super().__init__(soak)
        self.top = soak.mount("data")

    def keys(self) -> list[str]:
        return [f"data/{directory}/{name}" for directory in os.listdir(self.top) for name in os.listdir(self.top / directory)]

    def read(self, keys: list[str]) -> list[bytes]:
        bodies = []
        for key in keys:
            with open(self.top / key.removeprefix("data/"), "rb") as file:
                bodies.append(file.read())
                # The page cache would otherwise serve all later epochs.
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return bodies


class Checkpoints(Workload):
    """Saves with write-back. It compares each checkpoint at the origin, and then deletes all but the latest two."""

    prefix: str
    progress = ("acknowledged", "checked at the origin")

    def __init__(self, soak: SoakSite) -> None:
        super().__init__(soak)
        # How many checkpoints have come this far.
        self.acknowledged = self.uploaded = self.deleted = 0

    @abc.abstractmethod
    def save(self, key: str, body: bytes) -> None: ...

    @abc.abstractmethod
    def delete(self, keys: list[str]) -> None: ...

    def keys(self, number: int) -> list[str]:
        return [f"{self.prefix}{number:06}/{name}" for name in ("weights", "optimizer", "done")]

    def files(self, number: int) -> dict[str, bytes]:
        draw = self.soak.random(f"{self.name} {number}")
        return {key: draw.randbytes(draw.randint(1, most)) for key, most in zip(self.keys(number), (8 * MIB, MIB, 4096), strict=True)}

    def step(self) -> float:
        self.check_origin()
        files = self.files(self.acknowledged)
        for key, body in files.items():
            self.save(key, body)
        self.acknowledged += 1
        self.count("acknowledged")
        for key, body in files.items():
            self.check(key, bytes(self.client.read(f"s3://remote/{key}")), body)
        while self.deleted < self.uploaded - 2:
            self.delete(self.keys(self.deleted))
            self.deleted += 1
        return self.random.uniform(10, 25)

    def check_origin(self) -> None:
        """The origin gets changes in order, so a checkpoint must be complete once its last file is there."""
        while self.uploaded < self.acknowledged and self.soak.read_origin(self.keys(self.uploaded)[-1]) is not None:
            self.uploaded += 1
            for key, body in self.files(self.uploaded - 1).items():
                self.check(f"{key} at the origin", self.soak.read_origin(key), body)
            self.count("checked at the origin")

    def finish(self) -> None:
        self.soak.endpoint.weir("flush", f"s3://remote/{self.prefix}", "--timeout", 300)
        self.check_origin()
        kept = [key for number in range(self.deleted, self.acknowledged) for key in self.keys(number)]
        markers = {self.prefix, *(os.path.dirname(key) + "/" for key in kept)}
        check_keys("the origin", set(self.soak.origin_keys(self.prefix)) - markers, kept)


class PackageCheckpoints(Checkpoints):
    name, prefix = "package checkpoints", "checkpoints/package/"

    def save(self, key: str, body: bytes) -> None:
        if len(body) <= PART_BYTES:
            self.client.write(f"s3://remote/{key}", body)
            return
        upload = self.client.upload(f"s3://remote/{key}")
        upload.write(body[:PART_BYTES])
        upload.write(body[PART_BYTES:])
        upload.complete()

    def delete(self, keys: list[str]) -> None:
        for key in keys:
            # An earlier step may have failed halfway.
            with contextlib.suppress(FileNotFoundError):
                self.client.delete(f"s3://remote/{key}")


class MountCheckpoints(Checkpoints):
    name, prefix = "mount checkpoints", "checkpoints/mount/"

    def __init__(self, soak: SoakSite) -> None:
        super().__init__(soak)
        self.top = soak.mount(self.prefix, is_writable=True)

    def save(self, key: str, body: bytes) -> None:
        path = self.top / key.removeprefix(self.prefix)
        path.parent.mkdir(exist_ok=True)
        path.with_suffix(".tmp").write_bytes(body)
        path.with_suffix(".tmp").rename(path)

    def delete(self, keys: list[str]) -> None:
        paths = [self.top / key.removeprefix(self.prefix) for key in keys]
        for path in paths:
            path.unlink(missing_ok=True)
        with contextlib.suppress(FileNotFoundError):
            paths[0].parent.rmdir()


class DirectWriter(Workload):
    """Overwrites objects at the origin. Weir must return whole versions, within the TTL, and never go back to an older one."""

    name = "direct writer"
    progress = ("new versions read",)

    def __init__(self, soak: SoakSite) -> None:
        super().__init__(soak)
        # For each version of a key, a time at which the origin had it.
        self.written: dict[str, list[float]] = {f"live/{number}": [] for number in range(8)}
        # The latest version that a read has returned, and the start of that read.
        self.seen = dict.fromkeys(self.written, (0, 0.0))
        for key in self.written:
            self.write(key)

    def body(self, key: str, version: int) -> bytes:
        size = self.soak.random(f"{key} size {version // 2}").randint(1, 128 << 10)
        return version.to_bytes(4, "big") + self.soak.random(f"{key} {version}").randbytes(size)

    def write(self, key: str) -> None:
        self.soak.write_origin(key, self.body(key, len(self.written[key])))
        self.written[key].append(time.monotonic())

    def read(self, key: str) -> None:
        began = time.monotonic()
        got = bytes(self.client.read(f"s3://remote/{key}"))
        version, (seen, seen_at) = int.from_bytes(got[:4], "big"), self.seen[key]
        self.check(key, got, self.body(key, version))
        if version + 1 < len(self.written[key]) and (age := began - self.written[key][version + 1]) > TTL_SECONDS:
            raise Violation(f"{key} is stale: got version {version}, which was replaced {age:.1f} s before the read")
        # While a key changes its owner, only the TTL is promised.
        if version < seen and not self.soak.report.had_event(RESIZES, seen_at):
            raise Violation(f"{key} went back from version {seen} to {version}")
        self.count("new versions read", version > seen)
        self.seen[key] = version, began

    def step(self) -> float:
        self.write(self.random.choice(list(self.written)))
        for key in self.random.sample(list(self.written), 3):
            self.read(key)
        return 1


class Jobs(Workload):
    """Empties a replicated bucket, prefetches some objects, copies them there, and evicts them."""

    name = "jobs"
    progress = ("rounds",)
    # A job may fail with an error during an event. One that succeeds must have its complete result.
    may_fail_during = EVENTS

    def step(self) -> float:
        weir = self.soak.endpoint.weir
        prefix = self.random.choice(list(self.soak.dataset))[:-2]
        keys = [key for key in self.soak.dataset if key.startswith(prefix)]
        self.clear()
        weir("prefetch", "-r", f"s3://remote/{prefix}")
        weir("cp", "-r", f"s3://remote/{prefix}*", "ais://protected/")
        check_keys("the copy", self.soak.keys("ais://protected/"), keys)
        for key in keys:
            self.check(f"the copy of {key}", bytes(self.client.read(f"ais://protected/{key}")), self.soak.dataset[key])
        # This comes last, because it is refused while a target is offline.
        weir("evict", "-r", f"s3://remote/{prefix}*")
        self.count("rounds")
        return self.random.uniform(10, 25)

    def clear(self) -> None:
        if self.soak.keys("ais://protected/"):
            self.soak.endpoint.weir("rm", "-r", "-f", "ais://protected/data/")
            check_keys("the emptied bucket", self.soak.keys("ais://protected/"), [])
